'use strict'

const { randomUUID } = require('node:crypto')
const { promisify } = require('node:util')
const { createClient } = require('./client.js')
const { openCounter } = require('./counter.js')
const { startServer } = require('./server.js')

/**
 * Opens the backend for the counter and the lock: the Redis at REDIS_URL, a private server, or shared
 * memory, in that order of preference.
 *
 * @returns {Promise<Store>}
 *
 * @typedef {object} Store
 * @property {string} description
 * @property {Where} where
 * @property {{ name: string, guard: string }[]} members   the workers and their locking strategies
 * @property {{ read(): Promise<number>, write(value: number): Promise<void> }} counter
 * @property {() => Promise<void>} close   also removes what the demo wrote
 *
 * @typedef {{ url: string, prefix: string, memory?: SharedArrayBuffer }} Where
 */
async function openStore() {
  const url = process.env.REDIS_URL
  if (url?.startsWith('memory:')) return memoryStore('selected by REDIS_URL')
  if (url) return redisStore(url, `Redis at ${new URL(url).host || new URL(url).pathname}`)

  const server = await startServer()
  if (!server) return memoryStore('redis-server is not installed')
  return redisStore(server.url, `a private ${server.program} at ${server.url}`, server)
}

async function redisStore(url, place, server) {
  const prefix = `dist-lock-demo:${randomUUID().slice(0, 8)}:`
  const where = { url, prefix }
  await reach(url)
  const counter = openCounter(where)
  return {
    description: `Six processes increment one counter (GET, wait 2 ms, SET) in ${place}.
v3-1 to v3-3 run this version of dist-lock; v2-1 to v2-3 run dist-lock 2.0.1.`,
    where,
    members: [...team('v3', 3, 'version3'), ...team('v2', 3, 'version2')],
    counter,
    async close() {
      await counter.close()
      if (server) await server.stop()
      else await remove(url, `${prefix}counter`, `${prefix}lock:counter`)
    },
  }
}

async function memoryStore(why) {
  const where = { url: 'memory:demo', prefix: '', memory: new SharedArrayBuffer(4) }
  return {
    description: `Without Redis (${why}): using worker threads on memory: instead of processes.
Six threads increment one counter in shared memory (read, wait 2 ms, write).`,
    where,
    members: team('v3', 6, 'version3'),
    counter: openCounter(where),
    close: async () => {},
  }
}

function team(prefix, size, guard) {
  return Array.from({ length: size }, (_, index) => ({ name: `${prefix}-${index + 1}`, guard }))
}

/** Fails at once if there is no server; the demo's clients would keep trying for an hour. */
async function reach(url) {
  const client = createClient(url)
  try {
    await new Promise((resolve, reject) => client.once('ready', resolve).once('error', reject))
  } finally {
    client.end(true)
  }
}

async function remove(url, ...keys) {
  const client = createClient(url)
  await promisify(client.del).call(client, keys)
  await promisify(client.quit).call(client)
}

module.exports = { openStore }
