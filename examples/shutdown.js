'use strict'

// Graceful shutdown. On SIGTERM (Kubernetes, systemd) or SIGINT (pm2, Ctrl-C), this worker stops taking
// jobs, finishes the current one, and releases its locks.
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

async function shutDown() {
  console.log('shutting down')
  // Kubernetes sends SIGKILL after 30 seconds, and the releases need some of that time.
  await locks.close({ drain: 15000, release: true }).catch(console.error)
  console.log('stopped')
  process.exit()
}

for (const signal of ['SIGTERM', 'SIGINT']) process.once(signal, shutDown)

work().catch((error) => {
  if (error.code !== 'ERR_LOCK_CLOSED') throw error
})
