'use strict'

const { once } = require('node:events')
const net = require('node:net')
const { parse } = require('./connection.js')

/**
 * Starts a gateway in front of a redis-server that refuses some commands, like those of managed services.
 *
 *     const gateway = await startGateway(t, redis, ([command]) =>
 *       command === 'SUBSCRIBE' ? `ERR unknown command '${command}'` : undefined)
 *
 * @param {{ after(fn: () => unknown): void }} t closes the gateway when it ends
 * @param {{ port: number }} server on 127.0.0.1
 * @param {(command: string[]) => string | string[] | undefined} refuse returns the error for a command, whose
 *   name is in capitals, or another command to send instead; 'hang up' closes the connection; undefined lets the
 *   command through
 * @returns {Promise<{ url: string, port: number, seen: string[] }>} `seen`: the names of all commands
 */
async function startGateway(t, server, refuse) {
  const gateway = { seen: [] }
  const sockets = new Set()
  const listener = net.createServer((client) => {
    const target = net.connect(server.port, '127.0.0.1')
    for (const [socket, other] of [
      [client, target],
      [target, client],
    ]) {
      sockets.add(socket)
      socket.setNoDelay(true)
      socket.on('error', () => {})
      socket.on('close', () => {
        sockets.delete(socket)
        other.destroy()
      })
    }
    serve(client, target, (command) => {
      gateway.seen.push(command[0])
      return refuse(command)
    })
  })
  listener.listen(0, '127.0.0.1')
  t.after(() => {
    listener.close()
    for (const socket of sockets) socket.destroy()
  })
  await once(listener, 'listening')
  gateway.port = listener.address().port
  gateway.url = `redis://127.0.0.1:${gateway.port}`
  return gateway
}

/** Forwards one command at a time, so that replies keep the order of the commands. */
function serve(client, target, refuse) {
  let commands = Buffer.alloc(0)
  let replies = Buffer.alloc(0)
  let isWaiting = false

  const next = () => {
    for (let command; !isWaiting && (command = parse(commands, 0));) {
      const bytes = commands.subarray(0, command.end)
      commands = commands.subarray(command.end)
      const [name, ...args] = command.value
      const refusal = refuse([name.toUpperCase(), ...args])
      if (refusal === 'hang up') return client.destroy()
      if (typeof refusal === 'string') client.write(`-${refusal}\r\n`)
      else {
        isWaiting = true
        target.write(refusal ? encode(refusal) : bytes)
      }
    }
  }
  client.on('data', (chunk) => {
    commands = Buffer.concat([commands, chunk])
    next()
  })
  target.on('data', (chunk) => {
    replies = Buffer.concat([replies, chunk])
    // A reply without a pending command is a Pub/Sub message.
    for (let reply; (reply = parse(replies, 0)); isWaiting = false) {
      client.write(replies.subarray(0, reply.end))
      replies = replies.subarray(reply.end)
    }
    next()
  })
}

/** Encodes a command in RESP. */
function encode(words) {
  const bulk = (word) => `$${Buffer.byteLength(word)}\r\n${word}\r\n`
  return `*${words.length}\r\n${words.map(bulk).join('')}`
}

module.exports = { startGateway }
