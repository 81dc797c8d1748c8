'use strict'

// Leader election. Start several of these processes, then stop the leader with Ctrl-C or `kill -9`:
//
//     REDIS_URL=redis://… node examples/leader-election.js ada

const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../index.js') // in your project: require('dist-lock')

async function main() {
  const self = process.argv[2] ?? `process ${process.pid}`
  const locks = distLock(process.env.REDIS_URL || 'redis://localhost:6379')
  const ended = new AbortController()
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => ended.abort())

  console.log(`${self} is a candidate`)
  // A crashed leader is replaced after the TTL. One that cannot reach Redis stops before then.
  await locks.lead('leader', { ttl: 10000, signal: ended.signal }, async (lock) => {
    console.log(`${self} leads, token ${lock.fencingToken}`)
    // Read `lock.signal` each time: that checks the lease, which may have expired during a pause.
    while (!lock.signal.aborted) {
      // Do the leader's work here, and send the fencing token with every write.
      await sleep(1000, undefined, { signal: lock.signal }).catch(() => {})
    }
    console.log(`${self} resigns`)
  })
  await locks.close()
}

main()
