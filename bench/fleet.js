// @ts-check
'use strict'

// The waits of a fleet: calls arrive at random in several processes, whether or not earlier ones have
// finished. All durations are in milliseconds.

const { Random } = require('../__test__/faults/random.js')
const { now } = require('./clock.js')
const { median, quantile } = require('./statistics.js')

/**
 * @typedef {object} Load
 * @property {number} rate   calls per second, in all processes together
 * @property {number} holdFor
 * @property {(random: Random) => string | string[]} names   of one call
 *
 * @typedef {{ at: number, names: string | string[] }} Arrival
 * @typedef {{ waited: number, isGranted: boolean }} Wait
 * @typedef {{ workers: { run(task: string, options: object): Promise<Wait[]> }[] }} Session
 */

/** The time in which all workers receive their arrivals. */
const START_DELAY = 100

/**
 * Runs a Poisson process of calls, which depends only on the load and the seed.
 *
 * @param {Session} session
 * @param {Load} load
 * @param {{ seed: number, duration: number }} round
 */
async function measureFleet({ workers }, { rate, holdFor, names }, { seed, duration }) {
  const random = new Random(seed)
  const gap = () => (-Math.log(1 - random.next()) * 1000) / rate
  /** @type {Arrival[][]} */
  const byWorker = workers.map(() => [])
  for (let at = gap(); at < duration; at += gap()) {
    random.oneOf(byWorker).push({ at, names: names(random) })
  }

  const start = now() + START_DELAY
  const running = byWorker.map((arrivals, at) =>
    workers[at].run('arrive', { arrivals, start, holdFor }),
  )
  const calls = (await Promise.all(running)).flat()

  const waits = calls.map(({ waited }) => waited)
  return {
    medianWait: median(waits),
    tailWait: quantile(waits, 0.99),
    gaveUp: (100 * calls.filter(({ isGranted }) => !isGranted).length) / calls.length,
  }
}

/** @param {Random} random */
const newName = (random) => `bench:${random.next()}`

/**
 * One of 1,000 names. The first is drawn a tenth of the time.
 *
 * @param {Random} random
 */
const skewedName = (random) => `bench:${Math.floor(1001 ** random.next())}`

/**
 * @param {number} count
 * @param {(random: Random) => string} drawName
 * @returns {Load['names']} draws that many distinct names
 */
function listOf(count, drawName) {
  return (random) => {
    const names = new Set()
    while (names.size < count) names.add(drawName(random))
    return [...names]
  }
}

module.exports = { listOf, measureFleet, newName, skewedName }
