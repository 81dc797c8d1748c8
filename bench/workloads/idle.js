'use strict'

const { openConnection } = require('../../__test__/support/connection.js')
const { now, sleep } = require('../clock.js')
const { OURS, ORIGINAL, MESSAGE, PEERS } = require('../contenders/index.js')
const { withRacers } = require('../racer.js')
const { value } = require('../report/columns.js')
const { eachInTurn } = require('../rounds.js')
const { countCommands, measureServer } = require('../server-cost.js')
const { quantile } = require('../statistics.js')

/** How many callers wait, in one process. */
const SIZES = [1000]

/** For how many seconds commands are counted. */
const COUNTED = 1

/** Milliseconds until all of them are waiting. */
const SETTLE = 500

/** Each process has taken and released locks before: V8 compiles a function when it is first called. */
const WARM_UP = { inFlight: 1000 }

/** How many round trips are timed, and for how many milliseconds all is quiet before each, and before the release. */
const TRIPS = 7
const QUIET = 20

const count = (number) => number.toLocaleString('en', { maximumSignificantDigits: 3 })

/** The cost of many callers in one process that wait for a lock held by another. */
module.exports = {
  name: 'idle',
  title: 'Waiting',
  legend: `Waiters of one process, all for a lock that another process holds; medians of the rounds.
commands/s: sent to the server by all of them, from half a second after they began, and kB/s to and
from it; Redis: the share of a processor that the server used. wake: milliseconds from just before the holder calls
release until the first waiter has the lock; round trips: the same, divided by the time of a PING over
TCP just before, after ${QUIET} ms of quiet.`,
  contenders: [OURS, ORIGINAL, MESSAGE, ...PEERS],
  sizes: SIZES,
  sizeTitle: (size) => `${size} waiters`,
  full: { rounds: 5, seconds: 1 },
  quick: { rounds: 1, seconds: 1 },
  measureRound: (redis, plan) =>
    eachInTurn(plan, (contender, waiters) => measureOne(redis, contender, waiters, plan)),
  columns: [
    value('commands/s', 'commands', count),
    value('kB/s', 'bytes', (number) => count(number / 1000)),
    value('Redis', 'serverShare', (number) => `${(number * 100).toFixed(1)} %`),
    value('wake ms', 'wake', (number) => number.toPrecision(3)),
    value('round trips', 'trips', (number) => number.toPrecision(2)),
  ],
}

function measureOne(redis, contender, waiters, { seconds }) {
  return withRacers(redis, contender, 2, async ([holder, crowd]) => {
    for (const racer of [holder, crowd]) await racer.ask('run', WARM_UP)
    await holder.ask('hold', { resource: 'bench' })
    await crowd.ask('beginToWait', { resource: 'bench', waiters })
    await sleep(SETTLE)

    const { cpu, bytes } = await measureServer(redis, () => sleep(seconds * 1000))
    const { commands } = await countCommands(redis, () => sleep(COUNTED * 1000))
    const early = await crowd.ask('peekFirst')
    if (early !== undefined) throw new Error('two held the lock at once')

    const trip = await roundTrip(redis)
    await sleep(QUIET)
    // Nothing but the lock may wake the process that waits for it.
    const released = await holder.ask('letGo')
    const granted = await crowd.ask('awaitFirst')
    return {
      commands: commands / COUNTED,
      bytes: bytes / seconds,
      serverShare: cpu / 1e6 / seconds,
      wake: granted - released,
      trips: (granted - released) / trip,
    }
  })
}

/** The median time of a PING, in milliseconds. */
async function roundTrip({ host, port }) {
  const connection = await openConnection({ host, port })
  const times = []
  while (times.length < TRIPS) {
    await sleep(QUIET)
    const sent = now()
    await connection.command('PING')
    times.push(now() - sent)
  }
  connection.close()
  return quantile(times, 0.5)
}
