'use strict'

// Follows "Move to another server" in docs/deployments.md. Each version of the application takes
// its locks in the old location, in both, or in the new one.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { aborted } = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { sharedRedis } = require('../support/redis.js')

const [one, other] = [sharedRedis(), sharedRedis()]

const MOVES = {
  server: () => [other.url],
  database: () => [`${one.url}/1`],
  'key prefix': () => [one.url, { keyPrefix: 'moved:' }],
}

const DEPLOYS = [
  ['old', 'both'],
  ['both', 'new'],
]

const CRON = { ifAvailable: true, minHold: 600_000 }

/**
 * Returns a manager for each location, and a function for each version. That function runs `work`
 * with its locks, innermost first, and returns `false` if it skips the work.
 */
async function prepare(t, move) {
  await Promise.all([one.started, other.started])
  const managers = { old: managerFor(t, one.url), new: managerFor(t, ...MOVES[move]()) }
  const name = t.name + move
  const under = (locks) => (options, work) =>
    locks.request(name, options, (lock) => lock !== null && work(lock))
  const [inOld, inNew] = [under(managers.old), under(managers.new)]
  const both = (options, work) =>
    inOld(options, (outer) => inNew(options, (inner) => work(inner, outer)))
  return { name, managers, versions: { old: inOld, both, new: inNew } }
}

const succeed = () => true

for (const move of Object.keys(MOVES)) {
  describe(`a move to another ${move}`, () => {
    test('gives two holders in a single rolling deploy', async (t) => {
      const { versions } = await prepare(t, move)

      assert.equal(await versions.old({}, () => versions.new({ ifAvailable: true }, succeed)), true)
    })

    test("repeats a job if the old manager is removed within an older lock's `minHold`", async (t) => {
      const { versions } = await prepare(t, move)

      assert.equal(await versions.old(CRON, succeed), true)
      assert.equal(await versions.both(CRON, succeed), false)
      assert.equal(await versions.new(CRON, succeed), true)
    })

    for (const pair of DEPLOYS) {
      for (const [first, second] of [pair, [...pair].reverse()]) {
        test(`runs a job once if '${first}' starts it before '${second}'`, async (t) => {
          const { versions } = await prepare(t, move)

          assert.equal(await versions[first](CRON, succeed), true)
          assert.equal(await versions[second](CRON, succeed), false)
        })

        test(`gives '${second}' only the permit that '${first}' has left`, async (t) => {
          const { versions } = await prepare(t, move)
          const options = { permits: 2, ifAvailable: true }

          const result = await versions[first](options, () =>
            versions[second](options, async () => ({
              third: await versions[second](options, succeed),
            })),
          )

          assert.deepEqual(result, { third: false })
        })
      }

      test(`keeps one holder and rising tokens between '${pair.join("' and '")}'`, async (t) => {
        const { managers, versions } = await prepare(t, move)
        const tokens = []
        let holders = 0
        const work = async ({ fencingToken }) => {
          assert.equal(++holders, 1)
          assert.ok(fencingToken > (tokens.at(-1) ?? 0), `${fencingToken} follows ${tokens}`)
          tokens.push(fencingToken)
          // Leaves time for a second grant to arrive.
          for (const locks of Object.values(managers)) await locks.getAcquiredLock('unused')
          holders--
        }
        const contend = async (version) => {
          for (let round = 0; round < 10; round++) await versions[version]({}, work)
        }

        await Promise.all([...pair, ...pair].map(contend))

        assert.equal(tokens.length, 40)
      })
    }

    for (const [lost, kept] of [
      ['old', 'new'],
      ['new', 'old'],
    ]) {
      test(`aborts only the ${lost} lock's signal when that lock is lost`, async (t) => {
        const { name, managers, versions } = await prepare(t, move)
        let otherAborted

        const request = versions.both({}, (inner, outer) => {
          const signals = { old: outer.signal, new: inner.signal }
          otherAborted = aborted(signals[lost]).then(() => signals[kept].aborted)
          return Promise.all([otherAborted, managers[lost].forceRelease(name)])
        })

        await assert.rejects(request, /was lost/)
        assert.equal(await otherAborted, false)
      })
    }
  })
}
