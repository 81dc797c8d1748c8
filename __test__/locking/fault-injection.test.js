'use strict'

// A short fault-injection run with contending processes; `npm run test:faults` runs longer and on
// more topologies. Also tests that the history checker detects violated guarantees.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { Random } = require('../faults/random.js')
const { Contenders } = require('../faults/contenders.js')
const { History } = require('../faults/history.js')
const { trial, violations } = require('../faults/trial.js')

const SECONDS = 4

describe('random faults violate no guarantee', { concurrency: 2 }, () => {
  for (const topology of ['standalone', 'quorum']) {
    test(topology, async (t) => {
      const seed = Date.now() % 1e6
      const plan = { topology, seconds: SECONDS, seed, processes: 3, ttl: 600 }
      const result = await trial(t, plan)
      t.diagnostic(`seed ${seed}, ${result.calls} calls, ${result.grants} grants`)
      assert.deepEqual(violations(result), [])
      assert.ok(result.grants > 20, `${result.grants} grants`)
    })
  }
})

describe('the history checker', () => {
  const hold = (from, to, more) => ({ is: 'hold', name: 'a', began: from, from, to, ...more })
  const history = (...events) => {
    const recorded = new History()
    for (const event of events) recorded.add(event.process ?? 1, event)
    return recorded
  }

  test('detects overlapping leases', () => {
    assert.equal(history(hold(0, 10), hold(10, 20), hold(30, 40)).overlaps().length, 0)
    assert.equal(history(hold(0, 10), { ...hold(0, 10), name: 'b' }).overlaps().length, 0)
    assert.equal(history(hold(0, 10), hold(9, 20)).overlaps().length, 1)
    assert.equal(history(hold(5, 6), hold(0, 10)).overlaps().length, 1)
    // For a killed process, only the start of the lease is known.
    assert.equal(history({ ...hold(5), is: 'grant', id: 'c' }, hold(0, 10)).overlaps().length, 1)
  })

  test('detects a fencing token that did not increase', () => {
    const held = (from, token, began = from) => hold(from, from + 1, { token, began })
    assert.equal(history(held(0, 1), held(10, 2), held(20, 3)).tokenRegressions().length, 0)
    assert.equal(history(held(0, 2), held(10, 1)).tokenRegressions().length, 1)
    assert.equal(history(held(0, 2), held(10, 2)).tokenRegressions().length, 1)
    // The acquires were concurrent, so either may have been granted first.
    assert.equal(history(held(0, 2), held(1, 1, 0)).tokenRegressions().length, 0)
  })

  test('detects hung and late calls', () => {
    const call = (number, at, limit) => ({ is: 'call', number, at, limit })
    const end = (number, at) => ({ is: 'end', number, at, outcome: 'yes' })
    const recorded = history(call(1, 0, 1000), end(1, 900), call(2, 0, 1000), end(2, 9000))
    assert.deepEqual([recorded.hung().length, recorded.late().length], [0, 1])
    recorded.paused(1, 100, 8100)
    assert.equal(recorded.late().length, 0, 'its process was paused')
    recorded.add(1, call(3, 0))
    assert.equal(recorded.hung().length, 1)
    recorded.killed(1)
    assert.equal(recorded.hung().length, 0)
  })

  test('detects a lock that was lost before its lease expired', () => {
    assert.equal(history(hold(0, 100, { how: 'over', seen: 102, until: 101 })).lost().length, 0)
    assert.equal(history(hold(0, 100, { how: 'released', seen: 100, until: 900 })).lost().length, 0)
    // The process was paused until after the expiry.
    assert.equal(history(hold(0, 100, { how: 'over', seen: 950, until: 900 })).lost().length, 0)
    assert.equal(history(hold(0, 100, { how: 'over', seen: 102, until: 900 })).lost().length, 1)
  })

  test('reports that all processes died, and why', async () => {
    const contenders = new Contenders(new History(), new Random(1), { source: 'x', options: {} })
    contenders.start()
    assert.doesNotThrow(() => contenders.assertAlive())

    await contenders.stop(30_000)

    assert.throws(() => contenders.assertAlive(), /processes[^]*scheme/)
  })

  test('measures the time until all locks were granted again', () => {
    const acquire = (name, number) => ({ is: 'call', number, name, at: 0 })
    const recorded = history(acquire('a', 1), acquire('b', 2), hold(50, 60), {
      ...hold(80, 90),
      name: 'b',
    })
    assert.equal(recorded.recovery(['a', 'b', 'c'], 40), 40, 'c was never requested')
    assert.equal(recorded.recovery(['a', 'b'], 60), Infinity)
  })
})
