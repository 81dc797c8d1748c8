'use strict'

const { once } = require('node:events')
const net = require('node:net')
const tls = require('node:tls')

const release = Number.parseInt(process.versions.node, 10)

/** Whether this Node has the option `allowPartialTrustChain`. */
const supportsPartialChains = release >= 20

/** Whether this Node accepts an IP address as `servername`. dist-lock always does. */
const supportsIpServername = release < 26

/**
 * Starts a TLS terminator with these `tls.createServer` options in front of a plaintext Redis. This
 * is faster than starting a server for each certificate.
 *
 * @param {{ after(fn: () => unknown): void }} t closes the port when it ends
 * @param {{ port: number }} redis
 * @param {tls.TlsOptions} options
 * @returns {Promise<{ host: string, port: number }>}
 */
async function startTlsProxy(t, redis, options) {
  const sockets = new Set()
  const server = tls.createServer(options, (client) => {
    const upstream = net.connect(redis.port, '127.0.0.1')
    for (const [socket, other] of [
      [client, upstream],
      [upstream, client],
    ]) {
      sockets.add(socket)
      socket.on('error', () => {}).on('close', () => other.destroy())
      socket.pipe(other)
    }
  })
  server.on('tlsClientError', () => {})
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.after(() => {
    for (const socket of sockets) socket.destroy()
    server.close()
  })
  return { host: '127.0.0.1', port: server.address().port }
}

/**
 * Whether Node itself gets a reply from Redis with these `tls.connect` options. It sends a PING
 * because with TLS 1.3 a server rejects a client only after the handshake.
 */
async function nodeCanConnect(options) {
  try {
    const socket = tls.connect(options)
    const ends = new Promise((resolve, reject) => socket.on('error', reject).on('close', reject))
    socket.write('PING\r\n')
    await Promise.race([once(socket, 'data'), ends])
    socket.destroy()
    return true
  } catch {
    return false
  }
}

module.exports = { nodeCanConnect, supportsPartialChains, supportsIpServername, startTlsProxy }
