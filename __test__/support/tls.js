'use strict'

const { once } = require('node:events')
const net = require('node:net')
const tls = require('node:tls')

const release = Number.parseInt(process.versions.node, 10)

/** Whether this Node has the option `allowPartialTrustChain`. */
const supportsPartialChains = release >= 20

/** Whether the `servername` may be an address for this Node. It always may for us. */
const supportsIpServername = release < 26

/**
 * Opens a port that speaks TLS with these options of `tls.createServer`, in front of a Redis that does not: a process
 * for each certificate would take long.
 *
 * @param {{ after(fn: () => unknown): void }} t closes the port when it ends
 * @param {{ port: number }} redis
 * @param {tls.TlsOptions} options
 * @returns {Promise<{ host: string, port: number }>}
 */
async function startTlsProxy(t, redis, options) {
  const sockets = new Set()
  const server = tls.createServer(options, (near) => {
    const far = net.connect(redis.port, '127.0.0.1')
    for (const [socket, other] of [
      [near, far],
      [far, near],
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
 * Whether Redis answers Node itself over a connection with these options of `tls.connect`. With TLS 1.3, a server
 * refuses a client only after the handshake.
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
