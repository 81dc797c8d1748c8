'use strict'

// Ordered, asynchronous writers for stdout and stderr.

const fs = require('node:fs')
const { setTimeout: sleep } = require('node:timers/promises')
const tty = require('node:tty')
const { promisify } = require('node:util')
const exitCodes = require('./exit-codes.js')

const write = promisify(fs.write)

const SIGPIPE = 13

/** Milliseconds that the reader of a pipe gets to consume the last lines. */
const DRAIN_TIMEOUT = 500

/** Lines are batched into writes of about this many characters. */
const CHUNK = 1 << 16

/** Milliseconds between retries on a full pipe that another process has made non-blocking. */
const INTERVAL = 10

/**
 * Writes to stdout or stderr. Only a terminal goes through `process.stdout`, because Node makes a
 * pipe non-blocking for every process that writes to it. Most programs then lose the output that
 * does not fit, and `run` shares its pipes with its command, or with that of another `run`.
 *
 * On a terminal, Node's streams block the thread until the output is accepted, which after Ctrl-S
 * may be never. `run` must still be able to stop its command, so stderr uses a Node stream only on
 * Windows, whose console does not accept UTF-8.
 */
class Output {
  /** Resolves when all queued output has been written. */
  written = Promise.resolve()
  #fd
  #onError
  /** The Node stream, if one is used. */
  #stream
  /** Queued output. */
  #queue = []
  #hasEnded = false

  /**
   * @param {number} fd
   * @param {'stdout' | 'stderr'} name
   * @param {(error: NodeJS.ErrnoException) => unknown} onError  called when a write fails
   */
  constructor(fd, name, onError) {
    this.#fd = fd
    this.#onError = onError
    this.isTTY = tty.isatty(fd)
    if (this.isTTY && (name === 'stdout' || process.platform === 'win32')) {
      // Only write errors matter. Node also emits an error when a closed terminal is resized.
      this.#stream = process[name].on('error', () => {})
    }
  }

  /** Starts writing at once if idle, because a command spawned next may share the descriptor. */
  write(text) {
    if (this.#hasEnded) return
    this.#queue.push(text)
    if (this.#queue.length === 1) this.written = this.#writeAll()
  }

  /** Writes lines with backpressure: they are generated no faster than they are read. */
  async writeLines(lines) {
    let text = ''
    for (const line of lines) {
      text += `${line}\n`
      if (text.length < CHUNK) continue
      this.write(text)
      text = ''
      await this.written
      if (this.#hasEnded) return
    }
    if (text !== '') this.write(text)
    await this.written
  }

  /**
   * Discards all output except the write in progress. If that write is not consumed in time,
   * kills this process with `signal`, because a normal exit would wait for the writing thread.
   *
   * @param {NodeJS.Signals} signal   must have no listeners left
   */
  end(signal) {
    this.#hasEnded = true
    this.#queue.length = Math.min(1, this.#queue.length)
    const isStuck = sleep(DRAIN_TIMEOUT).then(() => process.kill(process.pid, signal))
    this.written = Promise.race([this.written, isStuck])
  }

  async #writeAll() {
    for (; this.#queue.length > 0; this.#queue.shift()) await this.#write(this.#queue[0])
  }

  async #write(text) {
    if (this.#stream) {
      const error = await new Promise((resolve) => this.#stream.write(text, resolve))
      return error && this.#onError(error)
    }
    let rest = Buffer.from(text)
    while (rest.length > 0) {
      try {
        rest = rest.subarray((await write(this.#fd, rest)).bytesWritten)
      } catch (error) {
        if (error.code !== 'EAGAIN') return this.#onError(error)
        await sleep(INTERVAL)
      }
    }
  }
}

// A broken stderr must not interrupt a command that runs under a lock.
const stderr = new Output(2, 'stderr', () => {})
const stdout = new Output(1, 'stdout', async (error) => {
  // The reader has exited (`| head`), or the terminal was closed.
  if (['EPIPE', 'EIO'].includes(error.code)) process.exit(exitCodes.SIGNAL + SIGPIPE)
  stderr.write(`dist-lock: ${error.message}\n`)
  await stderr.written
  process.exit(exitCodes.OUTPUT)
})

module.exports = { stderr, stdout }
