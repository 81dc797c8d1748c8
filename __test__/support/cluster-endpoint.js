'use strict'

const { once } = require('node:events')
const net = require('node:net')
const { parse } = require('./connection.js')

/**
 * Starts a proxy like those of managed services: one address serves all slots of a Cluster and
 * hides its nodes. Each command goes to the node that owns its key. Commands without a key,
 * including subscriptions, go to the first node.
 *
 * @param {{ after(fn: () => unknown): void }} t closes it when it ends
 * @param {{ port: number }[]} nodes the primaries, on 127.0.0.1
 * @param {(message: string) => string} [rewriteError] rewrites the error replies of the nodes
 * @returns {Promise<{ url: string, port: number, closedConnections(text: string): number }>}
 *   `closedConnections` counts the closed connections on which `text` was received
 */
async function startClusterEndpoint(t, nodes, rewriteError = (message) => message) {
  const sockets = new Set()
  const received = new Map()
  const keep = (socket) => {
    sockets.add(socket)
    return socket.setNoDelay(true).on('error', () => {})
  }
  const listener = net.createServer((client) => {
    const links = new Map()
    const linkTo = (port) => {
      if (!links.has(port)) links.set(port, new Link(keep(net.connect(port, '127.0.0.1')), client))
      return links.get(port)
    }
    keep(client).on('close', () => links.forEach(({ socket }) => socket.destroy()))
    client.on('data', (chunk) => received.set(client, (received.get(client) ?? '') + chunk))
    serve(client, linkTo, nodes[0].port, rewriteError)
  })
  listener.listen(0, '127.0.0.1')
  t.after(() => {
    listener.close()
    for (const socket of sockets) socket.destroy()
  })
  await once(listener, 'listening')
  const { port } = listener.address()
  const closedConnections = (text) =>
    [...received].filter(([{ closed }, all]) => closed && all.includes(text)).length
  return { port, url: `redis://127.0.0.1:${port}`, closedConnections }
}

/** Executes the commands of a client sequentially. */
function serve(client, linkTo, first, rewriteError) {
  let commands = Buffer.alloc(0)
  let before = Promise.resolve()
  client.on('data', (chunk) => {
    commands = Buffer.concat([commands, chunk])
    for (let command; (command = parse(commands, 0));) {
      const bytes = commands.subarray(0, command.end)
      // The endpoint supports only RESP2.
      const isUnknown = /^(cluster|hello)$/i.test(command.value[0])
      commands = commands.subarray(command.end)
      before = before.then(async () => {
        const response = isUnknown ? '-ERR unknown command\r\n' : await request(bytes)
        client.write(response)
      })
    }
  })

  const request = async (bytes) => {
    const response = await linkTo(first).request(bytes)
    const moved = /^-MOVED \d+ \S*:(\d+)\r\n$/.exec(response)
    if (moved) return linkTo(Number(moved[1])).request(bytes)
    return response[0] === 0x2d ? rewriteError(response.toString()) : response
  }
}

/** A connection to a node. Pushed messages are forwarded directly to the client. */
class Link {
  #replies = Buffer.alloc(0)
  #waiting = []

  constructor(socket, client) {
    this.socket = socket.on('data', (chunk) => {
      this.#replies = Buffer.concat([this.#replies, chunk])
      for (let reply; (reply = parse(this.#replies, 0));) {
        const bytes = this.#replies.subarray(0, reply.end)
        this.#replies = this.#replies.subarray(reply.end)
        const waiter = this.#waiting.shift()
        if (waiter) waiter(bytes)
        else client.write(bytes)
      }
    })
  }

  request(bytes) {
    this.socket.write(bytes)
    return new Promise((resolve) => this.#waiting.push(resolve))
  }
}

module.exports = { startClusterEndpoint }
