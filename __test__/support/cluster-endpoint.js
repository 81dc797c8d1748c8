'use strict'

const { once } = require('node:events')
const net = require('node:net')
const { parse } = require('./connection.js')

/**
 * Starts what a managed service puts in front of a Cluster: one address for all slots, behind which nobody sees the nodes.
 * Each command goes to the node that has its key, and to the first node if it has none. So a subscription is at that one.
 *
 * @param {{ after(fn: () => unknown): void }} t closes it when it ends
 * @param {{ port: number }[]} nodes the primaries, on 127.0.0.1
 * @param {(refusal: string) => string} [say] how it words the errors of the nodes
 * @returns {Promise<{ url: string, port: number, closedConnections(text: string): number }>} `closedConnections`: how many connections
 *   were closed over which a text had come
 */
async function startClusterEndpoint(t, nodes, say = (refusal) => refusal) {
  const sockets = new Set()
  const said = new Map()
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
    client.on('data', (chunk) => said.set(client, (said.get(client) ?? '') + chunk))
    serve(client, linkTo, nodes[0].port, say)
  })
  listener.listen(0, '127.0.0.1')
  t.after(() => {
    listener.close()
    for (const socket of sockets) socket.destroy()
  })
  await once(listener, 'listening')
  const { port } = listener.address()
  const closedConnections = (text) =>
    [...said].filter(([{ closed }, all]) => closed && all.includes(text)).length
  return { port, url: `redis://127.0.0.1:${port}`, closedConnections }
}

/** Answers one command after the other. */
function serve(client, linkTo, first, say) {
  let commands = Buffer.alloc(0)
  let before = Promise.resolve()
  client.on('data', (chunk) => {
    commands = Buffer.concat([commands, chunk])
    for (let command; (command = parse(commands, 0));) {
      const bytes = commands.subarray(0, command.end)
      // It speaks only version 2 of the protocol.
      const isUnknown = /^(cluster|hello)$/i.test(command.value[0])
      commands = commands.subarray(command.end)
      before = before.then(async () => {
        const answer = isUnknown ? '-ERR unknown command\r\n' : await ask(bytes)
        client.write(answer)
      })
    }
  })

  const ask = async (bytes) => {
    const answer = await linkTo(first).ask(bytes)
    const moved = /^-MOVED \d+ \S*:(\d+)\r\n$/.exec(answer)
    if (moved) return linkTo(Number(moved[1])).ask(bytes)
    return answer[0] === 0x2d ? say(answer.toString()) : answer
  }
}

/** A connection to a node. What it sends without being asked goes straight to the client. */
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

  ask(bytes) {
    this.socket.write(bytes)
    return new Promise((resolve) => this.#waiting.push(resolve))
  }
}

module.exports = { startClusterEndpoint }
