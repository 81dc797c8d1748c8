'use strict'

const { cpuTime } = require('../cpu.js')
const { sleep } = require('../clock.js')
const { takeStock } = require('../memory.js')
const { watchLoop } = require('../ticks.js')

/** How many calls are under way while many locks are acquired: enough to be quick, without flooding the server. */
const AT_ONCE = 1000

/** Milliseconds between two checks of the event loop. Their cost is measured, too, so there are few. */
const TICK = 10

/** Protected from garbage collection. */
const kept = []

/**
 * Acquires many free locks.
 *
 * @param {{ count: number, ttl?: number }} argument   with a `ttl`, they are renewed until they
 *   are released
 */
async function holdMany(contender, { count, ttl }) {
  const hold = ttl === undefined ? contender.acquire : (resource) => contender.guard(resource, ttl)
  const held = []
  let next = 0
  const lane = async () => {
    while (next < count) {
      const index = next++
      held[index] = await hold(nameOf(index))
      if (!held[index]) throw new Error(`${contender.name} did not get ${nameOf(index)}`)
    }
  }
  await Promise.all(Array.from({ length: AT_ONCE }, lane))
  kept.push(held)
}

/** Starts `count` calls that wait for `keys` locks held by others, with a pause after each `atATime`. */
async function waitMany(contender, { count, keys, atATime }) {
  for (let from = 0; from < count; from += atATime) {
    const acquire = (_, index) => contender.acquire(nameOf((from + index) % keys))
    kept.push(Array.from({ length: Math.min(atATime, count - from) }, acquire))
    await sleep(TICK)
  }
}

/** The memory of the process, see `memory.js`. */
function stock() {
  return takeStock()
}

/**
 * Does nothing for some time.
 *
 * @returns {Promise<{ threadCpu?: number, processCpu: number, p99: number, longest: number }>}
 *   shares of a processor, and the event loop's delay in milliseconds
 */
async function idle(_, { seconds }) {
  const before = cpuTime()
  const stop = watchLoop(TICK)
  await sleep(seconds * 1000)
  const { p99, longest } = stop()
  const after = cpuTime()
  const share = (used) => used / 1e6 / seconds
  return {
    threadCpu: after.thread && share(after.thread - before.thread),
    processCpu: share(after.process - before.process),
    p99,
    longest,
  }
}

function nameOf(index) {
  return `bench:${index}`
}

module.exports = { holdMany, waitMany, stock, idle }
