'use strict'

// Graceful shutdown. On SIGTERM (Kubernetes, systemd) or SIGINT (pm2, Ctrl-C), this worker stops taking
// jobs, finishes the current one, and releases its locks.
//
// Once `close` is called, new requests reject at once. That ends the loop below, but a queue consumer would
// fail every job in its backlog. So first stop your consumers, schedulers and HTTP servers, and wait for
// them with a time limit, as in ../docs/recipes.md#shut-down-gracefully.
//
// Uses the Redis at REDIS_URL, which may be `memory:`.

const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../index.js') // in your project: require('dist-lock')

const locks = distLock(process.env.REDIS_URL || 'redis://localhost:6379')

/** Runs one job after another, until `request` rejects because the manager is closing. */
async function work() {
  for (let number = 1; ; number++) {
    await locks.request('reports', async () => {
      console.log(`report ${number} started`)
      await sleep(500)
      console.log(`report ${number} finished`)
    })
  }
}

let isStopping = false

async function shutDown() {
  if (isStopping) return
  isStopping = true
  console.log('shutting down')
  // Docker sends SIGKILL after 10 seconds, and `close` takes longer if Redis is down.
  setTimeout(() => process.exit(1), 9000)
  await locks.close({ drain: 8000, release: true }).catch(console.error)
  console.log('stopped')
  process.exit()
}

// The listeners must stay, or a repeated signal would kill the process during the drain.
for (const signal of ['SIGTERM', 'SIGINT']) process.on(signal, shutDown)

work().catch((error) => {
  if (error.code !== 'ERR_LOCK_CLOSED') throw error
})
