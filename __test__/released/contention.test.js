'use strict'

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { sharedRedis } = require('../support/redis.js')
const { eventually } = require('../support/outcome.js')
const { startProcess } = require('./process.js')
const { RELEASES, TODAY } = require('./versions.js')

/** The total number of increments: enough that a few lucky turns do not decide the result. */
const TURNS = 800

const redis = sharedRedis()

for (const release of RELEASES) {
  test(`four processes of ${release.name} and four of today exclude each other, and none starves`, async (t) => {
    await redis.command('DEL', 'counter')
    const versions = Array(4).fill([release, TODAY]).flat()
    const processes = versions.map((version) => startProcess(t, version, redis.url))
    const first = await processes[0].run(async ({ locks, kept }) => {
      kept.lock = await locks.acquire('counter')
      return kept.lock.acquiredOnAttempt
    })
    assert.equal(first, 1)

    const counting = processes.map(({ run }) => run(countUnderLock, TURNS))
    await eventually(async () => (await waiting(processes[1])) === versions.length, 'all wait')
    await processes[0].run(({ kept }) => kept.lock.release())
    const turns = await Promise.all(counting)

    const seen = turns.map((turns, index) => `${versions[index].name}: ${turns}`).join(', ')
    const total = turns.reduce((sum, turns) => sum + turns)
    assert.equal(total, TURNS, `an update was lost: ${seen}`)
    assert.ok(Math.min(...turns) >= TURNS / versions.length / 2, `a process starves: ${seen}`)
  })

  test(`lists in turn of ${release.name} and of today exclude each other, and do not deadlock`, async (t) => {
    const lists = ['abc', 'dcb', 'eca', 'bcde'].map((names) => [...names])
    const processes = [TODAY, release, release, TODAY].map((one) => startProcess(t, one, redis.url))
    await redis.command('DEL', 'counter')
    await Promise.all(processes.map(waiting))

    const turns = await Promise.all(
      processes.map(({ run }, at) =>
        run(countUnderLock, TURNS / 4, lists[at], { inTurn: true, autoExtend: true }),
      ),
    )

    assert.equal(
      turns.reduce((sum, turns) => sum + turns),
      TURNS / 4,
      'an update was lost',
    )
  })
}

function waiting({ run }) {
  return run(async ({ locks }) => (await locks.query()).pending.length)
}

/**
 * Increments a counter in a tight loop with a read and a write, which is safe only under the lock. Returns
 * the number of turns.
 */
async function countUnderLock({ locks, connect }, limit, names = 'counter', options = {}) {
  const redis = await connect()
  for (let turns = 0; ; turns++) {
    const lock = await locks.acquire(names, options)
    const count = Number(await redis.command('GET', 'counter'))
    if (count < limit) await redis.command('SET', 'counter', count + 1)
    await lock.release()
    if (count === limit) {
      redis.close()
      return turns
    }
  }
}
