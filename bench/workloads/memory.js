'use strict'

const { sleep } = require('../clock.js')
const { OURS, ORIGINAL, PEERS, PROMISES } = require('../contenders/index.js')
const { withRacers } = require('../racer.js')
const { growth, value } = require('../report/columns.js')
const { attempt, eachInTurn } = require('../rounds.js')

/** How many waiters each key has. */
const PER_KEY = 10

/** How many waiters come together if they come gradually. */
const AT_A_TIME = 200

/** Waiters have settled when memory changes by less than this share between two looks. */
const SETTLED = 0.01

/** Milliseconds between two looks. */
const PAUSE = 700

/** The most looks: waiters that poll never settle. */
const mostLooks = (count) => 3 + count / 10_000

/** Enough for any contender to allocate the memory it needs to begin with. */
const WARM_UP = { inFlight: 1000 }

/** From here on, only this package takes part: libraries that poll cannot cope. */
const OURS_ALONE = 100_000

/** The memory that locks and waiters take. */
module.exports = {
  name: 'memory',
  title: 'Memory',
  legend: `Resident memory of a process, without garbage, in bytes for each of so many locks that it holds, or
calls that wait, for a tenth as many keys of another process. beyond: what is left when that of the
promises alone is taken off. heap: the objects of JavaScript; native: resident besides the pages of
the heap, which is what Rust takes here. Below zero: the process gave back more than they took.
growth: how many times all that is resident then, next to a tenth as many. The calls that wait are
made in one tick, and the allocator keeps some of what they needed on their way. gradual: native
if they come a few hundred at a time, for this package.`,
  contenders: [PROMISES, OURS, ORIGINAL, ...PEERS],
  sizes: [1000, 10_000, 100_000],
  sizeTitle: (size) => `${size.toLocaleString('en')} locks, ${size.toLocaleString('en')} waiters`,
  full: { rounds: 2 },
  quick: { rounds: 1 },
  measureRound,
  columns: [
    value('held', 'held', bytes),
    value('heap', 'heldHeap', bytes),
    value('native', 'heldNative', bytes),
    growth('heldAll'),
    value('waiter', 'waiter', bytes),
    value('beyond', 'beyond', bytes),
    value('heap', 'waiterHeap', bytes),
    value('native', 'waiterNative', bytes),
    growth('waiterAll'),
    value('gradual', 'gradual', bytes),
  ],
}

function bytes(number) {
  return Math.round(number).toLocaleString('en')
}

async function measureRound(redis, plan) {
  const promises = new Map()
  for (const count of plan.sizes) {
    promises.set(count, await attempt(() => measurePromises(redis, count)))
  }
  return eachInTurn(plan, async (contender, count) => {
    if (contender === PROMISES) return promises.get(count)
    if (count >= OURS_ALONE && contender !== OURS) return undefined
    const figures = await measureOne(redis, contender, count)
    return { ...figures, beyond: figures.waiter - promises.get(count).waiter }
  })
}

function measurePromises(redis, count) {
  return withRacers(redis, PROMISES, 1, ([racer]) => measureWaiters(racer, count))
}

function measureOne(redis, contender, count) {
  return withRacers(redis, contender, contender === OURS ? 3 : 2, async (racers) => {
    await Promise.all(racers.map((racer) => racer.ask('run', WARM_UP)))
    const [holder, crowd, trickle] = racers
    const before = await holder.ask('stock')
    await holder.ask('holdMany', { count })
    const after = await holder.ask('stock')
    return {
      heldAll: after.all,
      held: (after.all - before.all) / count,
      heldHeap: (after.heap - before.heap) / count,
      heldNative: (after.native - before.native) / count,
      ...(await measureWaiters(crowd, count)),
      gradual: trickle && (await measureWaiters(trickle, count, AT_A_TIME)).waiterNative,
    }
  })
}

async function measureWaiters(racer, count, atATime = count) {
  const before = await racer.ask('stock')
  await racer.ask('waitMany', { count, keys: count / PER_KEY, atATime })
  const after = await settle(racer, mostLooks(count))
  return {
    waiterAll: after.all,
    waiter: (after.all - before.all) / count,
    waiterHeap: (after.heap - before.heap) / count,
    waiterNative: (after.native - before.native) / count,
  }
}

/** The memory of the process once all its waiters wait. */
async function settle(racer, mostLooks) {
  let last
  for (let looks = 1; ; looks++) {
    await sleep(PAUSE)
    const stock = await racer.ask('stock')
    if (last && Math.abs(stock.all - last.all) < last.all * SETTLED) return stock
    if (looks >= mostLooks) return stock
    last = stock
  }
}
