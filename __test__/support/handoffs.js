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

module.exports = { countEarlyHolders }
