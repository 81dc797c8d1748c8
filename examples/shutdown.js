'use strict'

// Graceful shutdown. On SIGTERM (Kubernetes, systemd) or SIGINT (pm2, Ctrl-C), this worker stops taking
// jobs, finishes the current one, and releases its locks.
//
// Uses the Redis at REDIS_URL, which may be `memory:`.

const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../index.js') // in your project: require('dist-lock')

const locks = distLock(process.env.REDIS_URL || 'redis://localhost:6379')
const ending = new AbortController()

/** Runs one job after another until shutdown starts. */
async function work() {
  for (let number = 1; !ending.signal.aborted; number++) {
    // The signal also cancels the wait for the lock.
    const lock = await locks.acquire('reports', { autoExtend: true, signal: ending.signal })
    try {
      console.log(`report ${number} started`)
      await sleep(500)
      console.log(`report ${number} finished`)
    } finally {
      await lock.release().catch(console.error)
    }
  }
}

async function main() {
  const working = work().catch((error) => {
    if (error !== ending.signal.reason) throw error
  })

  await new Promise((resolve) => process.once('SIGTERM', resolve).once('SIGINT', resolve))
  console.log('shutting down')
  ending.abort()

  // Kubernetes sends SIGKILL after 30 seconds, and `close` needs some of that time.
  await Promise.race([working, sleep(15000, undefined, { ref: false })])
  // Releases the remaining locks instead of letting them expire. Rejects if Redis is down.
  await locks.close({ release: true }).catch(console.error)
  console.log('stopped')
  process.exit()
}

main()
