'use strict'

/**
 * A main program for `runChild`. Callers hand a few locks to each other until a timer fires, and it
 * sends how many of them started before the previous holder had cleared its state.
 */
async function countEarlyHolders({ distLock, send, url }) {
  const [locks, held] = [distLock(url), new Set()]
  let [early, hasFired] = [0, false]
  const caller = async (_, at) => {
    const name = `handoff ${at % 50}`
    for (let round = 0; round < 5 || !hasFired; round++) {
      const lock = await locks.acquire(name)
      if (held.has(name)) early++
      held.add(name)
      if (at === 0 && round === 2) setTimeout(() => (hasFired = true), 1)
      await lock.release()
      process.nextTick(() => held.delete(name))
    }
  }
  await Promise.all(Array.from({ length: 200 }, caller))
  send(early)
}

/**
 * A main program for `runChild`. It lets 1,000 handoffs pile up, and sends the most that complete in
 * one turn of the event loop.
 */
async function countHandoffsPerTurn({ distLock, send }) {
  const locks = distLock('memory:')
  const held = await Promise.all(Array.from({ length: 1000 }, (_, at) => locks.acquire(`${at}`)))
  let [inTurn, most] = [0, 0]
  let immediate = setImmediate(function startTurn() {
    inTurn = 0
    immediate = setImmediate(startTurn)
  })
  const grants = held.map((lock) => {
    lock.release()
    return locks.acquire(lock.resource).then(() => (most = Math.max(most, ++inTurn)))
  })
  process.nextTick(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300))
  await Promise.all(grants)
  clearImmediate(immediate)
  send(most)
}

/**
 * A main program for `runChild`. It holds 300 requests, and blocks the event loop until all are lost.
 * Nothing keeps the process alive after the first rejection. At exit, it sends how many have rejected.
 */
function countLossesAtExit({ distLock, send }) {
  const [locks, held] = [distLock('memory:'), []]
  const keepsAlive = setInterval(() => {}, 1000)
  let rejected = 0
  const work = (lock) => {
    const isLast = held.push(lock) === 300
    while (isLast && held.some(({ state }) => state !== 'lost')) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100)
    }
    return new Promise(() => {})
  }
  for (let at = 0; at < 300; at++) {
    locks.request(`job ${at}`, { ttl: 1000, maxStall: 1 }, work).catch(() => {
      clearInterval(keepsAlive)
      rejected++
    })
  }
  process.on('exit', () => send(rejected))
}

module.exports = { countEarlyHolders, countHandoffsPerTurn, countLossesAtExit }
