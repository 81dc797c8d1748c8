'use strict'

// Leader election. Start several of these processes, then stop the leader with Ctrl-C or `kill -9`:
//
//     REDIS_URL=redis://… node examples/leader-election.js ada

const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../index.js') // in your project: require('dist-lock')

/**
 * Calls `lead` whenever this process becomes the leader, and passes it a signal that aborts when
 * leadership ends. `lead` must stop at that point. Returns once `ended` has aborted and `lead` has stopped.
 */
async function campaign(locks, name, ended, lead) {
  // A crashed leader is replaced after the TTL. One that cannot reach Redis stops before then.
  const options = { ttl: 3000, signal: ended }
  while (!ended.aborted) {
    let leading
    try {
      await locks.request(name, options, (lock) => {
        leading = lead(AbortSignal.any([lock.signal, ended]), lock.fencingToken)
        return leading
      })
    } catch (error) {
      if (!ended.aborted) console.log(`not leading: ${error.message}`)
      // The lock was lost, or Redis is unavailable. Retry after a delay, once `lead` has stopped.
      await Promise.allSettled([leading, sleep(1000, undefined, { signal: ended })])
    }
  }
}

async function main() {
  const self = process.argv[2] ?? `process ${process.pid}`
  const locks = distLock(process.env.REDIS_URL || 'redis://localhost:6379')
  const ended = new AbortController()
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => ended.abort())

  console.log(`${self} is a candidate`)
  await campaign(locks, 'leader', ended.signal, async (stop, token) => {
    console.log(`${self} leads, token ${token}`)
    // Do the leader's work here, and send the fencing token with every write.
    while (!stop.aborted) await sleep(1000, undefined, { signal: stop }).catch(() => {})
    console.log(`${self} resigns`)
  })
  await locks.close()
}

main()
