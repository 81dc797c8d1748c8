'use strict'

// Three hosts schedule the same job, and exactly one of them runs each occurrence.
//
// Run `npm install` in this directory first. Uses the Redis at REDIS_URL, which may be `memory:`.

const cron = require('node-cron')
const distLock = require('../index.js') // in your project: require('dist-lock')

/** Schedules a job that runs on one host per occurrence and never overlaps its previous run. */
function schedule(locks, expression, name, job) {
  // `minHold` must exceed `timeout` plus the difference between the hosts' start times, with a margin,
  // and end before the next run. A host that cannot reach Redis rejects, which node-cron logs.
  // `minHold` also outlasts a failure, so any retry belongs inside `job`.
  const options = { ifAvailable: true, timeout: 1000, minHold: 2500 }
  const run = ({ date }) => locks.request(name, options, (lock) => lock && job(date, lock.signal))
  // The random delay spreads the runs over the hosts.
  return cron.schedule(expression, run, { maxRandomDelay: 300 })
}

async function main() {
  const runs = []
  const hosts = ['ada', 'bob', 'eve'].map((host) => {
    const locks = distLock(process.env.REDIS_URL || 'redis://localhost:6379', {
      keyPrefix: `cron-${process.pid}:`,
    })
    const task = schedule(locks, '*/3 * * * * *', 'backup', async (date) => {
      runs.push(date.toISOString())
      console.log(`${date.toISOString()} runs on ${host}`)
    })
    return { locks, task }
  })

  while (runs.length < 2) await new Promise((resolve) => setTimeout(resolve, 50))
  for (const { locks, task } of hosts) {
    await task.destroy()
    await locks.close()
  }
  if (new Set(runs).size !== runs.length) process.exitCode = 1
}

main()
