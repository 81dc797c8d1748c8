'use strict'

// The Web Locks API in one process: the grant order of exclusive, shared and stealing requests.

const assert = require('node:assert/strict')
const { setTimeout: sleep } = require('node:timers/promises')
const { test } = require('node:test')
const { failure } = require('../support/outcome.js')
const {
  onRedis,
  ownConnection,
  deferred,
  hold,
  isAbort,
  isFree,
} = require('../support/web-locks.js')

onRedis(({ open }) => {
  test('requests for one name are granted in FIFO order, whatever their mode', async () => {
    const locks = open()
    const first = await hold(locks, 'a', { mode: 'shared' })
    const events = []
    const modes = ['exclusive', 'shared', 'shared', 'exclusive', 'shared', 'exclusive']
    const all = modes.map((mode, at) =>
      locks.request('a', { mode }, async () => {
        events.push(`${at} begins`)
        await sleep(5)
        events.push(`${at} ends`)
      }),
    )
    assert.equal(await isFree(locks, 'a'), false)
    const share = { mode: 'shared', ifAvailable: true }
    assert.equal(await locks.request('a', share, (lock) => lock), null)

    first.open()
    await Promise.all(all)

    assert.deepEqual(events.slice(0, 2), ['0 begins', '0 ends'])
    assert.deepEqual(events.slice(2, 4), ['1 begins', '2 begins'])
    assert.deepEqual(events.slice(4, 6).sort(), ['1 ends', '2 ends'])
    assert.deepEqual(events.slice(6, 8), ['3 begins', '3 ends'])
    assert.deepEqual(events.slice(8), ['4 begins', '4 ends', '5 begins', '5 ends'])
  })

  test('the first requests of a program are granted in order, even across names', async () => {
    const locks = open(ownConnection())
    const granted = []
    const request = (name, mode) =>
      locks.request(name, { mode }, () => void granted.push(name + mode))

    await Promise.all([
      ...[request('a', 'shared'), request('a', 'shared'), request('a', 'exclusive')],
      ...[request('a', 'shared'), request('b', 'exclusive'), request('a', 'exclusive')],
    ])

    const ofA = granted.filter((name) => name.startsWith('a'))
    assert.deepEqual(ofA, ['ashared', 'ashared', 'aexclusive', 'ashared', 'aexclusive'])
    assert.deepEqual(granted.slice(0, 3), ['ashared', 'ashared', 'bexclusive'])
  })

  test('requests made while connecting do not overtake earlier ones', async () => {
    for (let round = 0; round < 100; round++) {
      const locks = open(ownConnection())
      const granted = []
      const all = []
      const request = (number) => all.push(locks.request('a', () => granted.push(number)))
      for (let tick = 0; tick < 10; tick++) {
        for (const one of [0, 1, 2]) request(3 * tick + one)
        await (tick % 3 === 0 ? sleep(1) : new Promise(setImmediate))
      }
      await Promise.all(all)
      assert.deepEqual(granted, [...all.keys()])
      await locks.close()
    }
  })

  test('when a request has resolved, all shared requests next in the queue are held', async () => {
    // A new connection, which has no Pub/Sub subscription yet.
    const locks = open(ownConnection())
    const first = await hold(locks, 'a')
    const end = deferred()
    // Few enough for one handoff operation.
    const shared = Array.from({ length: 60 }, () =>
      locks.request('a', { mode: 'shared' }, () => end.promise),
    )
    const last = locks.request('a', () => 'last')
    const before = await locks.query()
    assert.deepEqual([before.held.length, before.pending.length], [1, 61])
    first.open()
    await first.done

    const { held, pending } = await locks.query()
    assert.deepEqual([held.length, pending.length], [60, 1])
    end.open()
    await Promise.all(shared)
    assert.equal(await last, 'last')
  })

  test('more shared waiters than fit in one handoff all hold the lock together', async () => {
    const locks = open()
    const first = await hold(locks, 'a')
    const [all, end] = [deferred(), deferred()]
    let inside = 0
    const shared = Array.from({ length: 1000 }, () =>
      locks.request('a', { mode: 'shared' }, () => {
        if (++inside === 1000) all.open()
        return end.promise
      }),
    )
    await locks.query()

    first.open()
    const served = await Promise.race([
      all.promise.then(() => true),
      sleep(8000, false, { ref: false }),
    ])

    assert.ok(served, `only ${inside} of them were`)
    end.open()
    await Promise.all(shared)
  })

  test('a nested request for the same name deadlocks unless both are shared', async () => {
    const locks = open()
    const nested = (mode) =>
      locks.request('a', { mode }, () =>
        locks.request('a', { mode, timeout: 1000 }, () => 'inside'),
      )

    assert.equal(await nested('shared'), 'inside')
    await assert.rejects(nested('exclusive'), (error) => {
      assert.ok(error instanceof DOMException)
      assert.match(error.message, /'a'/)
      return error.name === 'TimeoutError'
    })
    assert.equal(await isFree(locks, 'a'), true)
  })

  test('steal rejects all holders at once, and goes ahead of the waiters without removing them', async () => {
    const locks = open()
    const victims = await Promise.all([1, 2].map(() => hold(locks, 'a', { mode: 'shared' })))
    const events = []
    const waiting = ['exclusive', 'shared'].map((mode) =>
      locks.request('a', { mode }, () => void events.push(mode)),
    )
    const stealer = await hold(locks, 'a', { steal: true })
    for (const { lock, done } of victims) {
      isAbort(await failure(done, 0))
      assert.equal(lock.signal.aborted, true)
      assert.equal(lock.remaining, 0)
    }

    const other = hold(locks, 'a', { steal: true })
    isAbort(await failure(stealer.done, 0))
    assert.deepEqual(events, [])
    ;(await other).open()
    await Promise.all(waiting)
    assert.deepEqual(events, ['exclusive', 'shared'])
  })

  test('a request that is stolen in its own tick rejects, even if its callback has finished', async () => {
    const locks = open()
    for (let round = 0; round < 20; round++) {
      const victim = locks.request('a', () => 'done')
      const steal = locks.request('a', { steal: true }, () => 'stolen')

      await assert.rejects(victim, isAbort)
      assert.equal(await steal, 'stolen')
    }
  })
})
