'use strict'

const { once } = require('node:events')
const net = require('node:net')
const path = require('node:path')
const { pipeline } = require('node:stream')
const { Worker } = require('node:worker_threads')
const { now } = require('./clock.js')

/**
 * Starts a TCP proxy for the Redis server at `url`.
 *
 * @param {string} url
 * @param {(bytes: Buffer) => unknown} onRequest awaited before a client's bytes are forwarded; its
 *   promises must settle in order
 * @returns {Promise<{ url: string, close(): void }>}
 */
async function startProxy(url, onRequest) {
  const { hostname, port } = new URL(url)
  const server = net.createServer({ noDelay: true }, (client) => {
    const upstream = net.connect({ host: hostname, port: Number(port), noDelay: true })
    client.on('data', async (bytes) => {
      await onRequest(bytes)
      upstream.write(bytes)
    })
    pipeline(upstream, client, () => upstream.destroy())
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return { url: `redis://127.0.0.1:${server.address().port}`, close: () => server.close() }
}

/** Starts a proxy that delays each request from its own arrival, so that none waits for another. */
async function startDelayProxy(url, milliseconds) {
  const delayed = []
  const timer = new Worker(path.join(__dirname, 'timer-thread.js'))
  timer.on('message', () => delayed.shift()())
  const proxy = await startProxy(url, () => {
    timer.postMessage(now() + milliseconds)
    return new Promise((resolve) => delayed.push(resolve))
  })
  return {
    url: proxy.url,
    close() {
      proxy.close()
      timer.terminate()
    },
  }
}

module.exports = { startProxy, startDelayProxy }
