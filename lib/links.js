'use strict'

const fs = require('node:fs')
const net = require('node:net')
const { clearInterval, setInterval, turn } = require('./clock.js')
const { Uint8Array } = require('./lasting.js')

/** Whether JavaScript can read from a connection that Rust opened. Under Node's permissions, it may not be allowed to. */
const canReadDirectly =
  process.platform !== 'win32' &&
  !process.versions.bun &&
  !process.versions.deno &&
  !process.permission

/** Answers of the native engine's `look`. */
const [QUIET, OVERDUE] = [0, 2]

/** Milliseconds between two looks for overdue replies. */
const INTERVAL = 25

/** All links share one buffer: what arrives is processed before more is read. */
const bytes = new Uint8Array(64 * 1024)

/**
 * This thread's own connections: Rust opens them and writes to them, and they are read here, so that a
 * call need not go to another thread and back. `src/backend/redis/direct.rs` has the rest.
 */
class Links {
  #native
  #receive
  /** @type {Map<number, net.Socket>} */
  #sockets = new Map()
  #timer

  /** @param {(link: number, count: number) => void} receive   processes the first `count` of `bytes` */
  constructor(native, receive) {
    this.#native = native
    this.#receive = receive
  }

  /** Starts reading from a link that Rust has opened. */
  attach(link) {
    const fd = this.#native.attach(link)
    if (fd < 0) return

    let failure
    let socket
    const callback = (count) => {
      if (this.#sockets.get(link) !== socket) return true
      // Whom a message names asks for its lock, though no call is made.
      this.watch()
      this.#receive(link, count)
      return true
    }
    try {
      socket = new net.Socket({ fd, onread: { buffer: bytes, callback } })
    } catch (error) {
      // On macOS, a socket may have no kind any more if the server has hung up, and Node refuses it.
      fs.close(fd, () => {})
      return this.#native.hangUp(link, error.message)
    }
    // A pending call keeps the process alive, not its connection.
    socket.unref()
    socket.on('error', (error) => (failure = error))
    socket.on('close', () => {
      if (this.#sockets.get(link) !== socket) return
      this.#sockets.delete(link)
      this.#native.hangUp(link, failure?.message)
    })
    this.#sockets.set(link, socket)
  }

  /** Something may be sent in a moment: looks for overdue replies until none is awaited. That keeps no process alive. */
  watch() {
    this.#timer ??= setInterval(() => this.#look(), INTERVAL).unref()
  }

  #look() {
    const state = this.#native.look()
    // If the event loop was blocked, they may have arrived without having been read.
    if (state === OVERDUE) turn().then(() => this.#native.check())
    if (state !== QUIET) return
    clearInterval(this.#timer)
    this.#timer = undefined
  }
}

module.exports = { Links, bytes, canReadDirectly }
