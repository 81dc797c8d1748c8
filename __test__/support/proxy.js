'use strict'

const { EventEmitter, once } = require('node:events')
const net = require('node:net')
const { setImmediate: turn, setTimeout: sleep } = require('node:timers/promises')
const tls = require('node:tls')
const { certificates } = require('./certificates.js')
const { isEncrypted } = require('./encryption.js')
const { freePort } = require('./redis.js')

/**
 * Starts a proxy in front of a redis-server that injects network faults.
 *
 *     const proxy = await startProxy(t, redis)
 *     const locks = distLock(proxy.url)
 *     …
 *     proxy.mode = 'swallow replies'
 *
 * `mode` applies to everything that arrives from now on, on open and on new connections:
 *
 * - `pass`: everything gets through
 * - `swallow replies`: the server gets and runs every command, but its replies are lost
 * - `blackhole`: connections are accepted, and nothing gets through in either direction
 * - `hang up`: new connections are closed at once, open ones when the next bytes arrive
 *
 * The methods `hangUp()`, `halfOpen()` and `refuse()` act at once. The proxy emits `connection` for each new
 * connection, and `request` and `reply` for bytes from the client and the server, even if it then drops them.
 *
 * @param {{ after(fn: () => unknown): void }} t closes the proxy when it ends
 * @param {{ port: number }} server the server behind it, on 127.0.0.1
 * @returns {Promise<Proxy>}
 */
async function startProxy(t, server) {
  const proxy = new Proxy(await freePort(), server.port)
  t.after(() => proxy.close())
  await proxy.accept()
  return proxy
}

class Proxy extends EventEmitter {
  host = '127.0.0.1'
  port
  mode = 'pass'
  /**
   * The latency to the server and to the client, in ms. A promise holds back newly arriving bytes
   * until it resolves.
   */
  delay = { request: 0, reply: 0 }
  /** The maximum number of bytes per write. */
  piece = Infinity
  /** How many connections there have been since the proxy started. */
  connections = 0
  #target
  #listener
  #pairs = new Set()

  constructor(port, target) {
    super()
    this.port = port
    this.#target = target
  }

  /** Whether it accepts new connections. */
  get isListening() {
    return this.#listener.listening
  }

  get url() {
    return `${isEncrypted() ? 'rediss' : 'redis'}://${this.host}:${this.port}`
  }

  /** Starts listening; after `refuse()`, on the same port again. */
  async accept() {
    const connect = (socket) => this.#connect(socket)
    this.#listener = isEncrypted()
      ? tls.createServer(certificates().server, connect)
      : net.createServer(connect)
    this.#listener.listen(this.port, this.host)
    await once(this.#listener, 'listening')
  }

  /** Stops listening: new connections get ECONNREFUSED, open ones stay. */
  refuse() {
    this.#listener.close()
  }

  /** Closes the open connections on both sides. */
  hangUp() {
    // Not resetAndDestroy(): in Node 20, it never closes a socket whose peer closes at the same time.
    for (const { client, server } of this.#pairs) {
      client.destroy()
      server.destroy()
    }
  }

  /** Closes the open connections on the server's side only. The client's writes are dropped. */
  halfOpen() {
    for (const pair of this.#pairs) {
      pair.isHalfOpen = true
      pair.server.destroy()
    }
  }

  /** How many open connections have switched to RESP3, as only clients of the tests do. */
  get resp3Connections() {
    return [...this.#pairs].filter(({ isResp3 }) => isResp3).length
  }

  /** Sends a push message of strings and integers on the RESP3 connections, which must be idle. */
  push(...words) {
    const encode = (word) =>
      typeof word === 'number' ? `:${word}\r\n` : `$${word.length}\r\n${word}\r\n`
    for (const { client, isResp3 } of this.#pairs) {
      if (isResp3) client.write(`>${words.length}\r\n${words.map(encode).join('')}`)
    }
  }

  close() {
    this.refuse()
    this.hangUp()
  }

  #connect(client) {
    this.connections++
    if (this.mode === 'hang up') client.destroy()
    else this.#join(client, net.connect(this.#target, '127.0.0.1'))
    this.emit('connection')
  }

  #join(client, server) {
    const pair = { client, server, isHalfOpen: false, isResp3: false }
    client.once('data', (chunk) => (pair.isResp3 = /hello\r\n\$1\r\n3\r\n/i.test(chunk)))
    this.#pairs.add(pair)
    client.once('close', () => this.#pairs.delete(pair))
    this.#forward(pair, client, server, 'request')
    this.#forward(pair, server, client, 'reply')
  }

  #forward(pair, from, to, kind) {
    let delivered = Promise.resolve()
    from.setNoDelay(true)
    from.on('error', () => {})
    from.on('data', (chunk) => {
      if (this.mode === 'hang up') this.hangUp()
      else if (!this.#drops(pair, kind)) {
        delivered = this.#deliver(delivered, to, chunk, this.delay[kind])
      }
      this.emit(kind, chunk)
    })
    from.on('close', async () => {
      await delivered
      if (!pair.isHalfOpen || from === pair.client) to.destroy()
    })
  }

  #drops({ isHalfOpen }, kind) {
    if (isHalfOpen || this.mode === 'blackhole') return true
    return this.mode === 'swallow replies' && kind === 'reply'
  }

  /** Keeps the order of arrival, even if the delay has become shorter. */
  async #deliver(before, to, chunk, delay) {
    const waited = typeof delay === 'number' ? delay > 0 && sleep(delay) : delay
    await before
    await waited
    for (let at = 0; at < chunk.length && to.writable; at += this.piece) {
      if (at > 0) await turn()
      to.write(chunk.subarray(at, at + this.piece))
    }
  }
}

module.exports = { startProxy }
