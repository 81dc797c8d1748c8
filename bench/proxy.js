'use strict'

const { once } = require('node:events')
const net = require('node:net')
const { pipeline } = require('node:stream')

/**
 * Starts a TCP proxy for the Redis server at `url`.
 *
 * @param {string} url
 * @param {(bytes: Buffer) => void} onRequest called before a client's bytes are forwarded
 * @returns {Promise<{ url: string, close(): void }>}
 */
async function startProxy(url, onRequest) {
  const { hostname, port } = new URL(url)
  const server = net.createServer({ noDelay: true }, (client) => {
    const upstream = net.connect({ host: hostname, port: Number(port), noDelay: true })
    client.on('data', onRequest)
    pipeline(client, upstream, client, () => {})
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return { url: `redis://127.0.0.1:${server.address().port}`, close: () => server.close() }
}

/**
 * Starts a proxy that delays each request. It blocks the thread, because Node's timers cannot wait
 * for less than a millisecond, so it suits only one request at a time.
 */
function startDelayProxy(url, milliseconds) {
  const neverNotified = new Int32Array(new SharedArrayBuffer(4))
  return startProxy(url, () => Atomics.wait(neverNotified, 0, 0, milliseconds))
}

module.exports = { startProxy, startDelayProxy }
