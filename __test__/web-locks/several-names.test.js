'use strict'

// `request` with a list of names.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { aborted, badOption, never, twoManagers } = require('../support/holders.js')
const { assertLost, eventually } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')
const { hold, isAbort, isFree } = require('../support/web-locks.js')

const redis = sharedRedis()

const areFree = (locks, ...names) => Promise.all(names.map((name) => isFree(locks, name)))
const waitsFor = (locks, name) =>
  eventually(
    async () => (await locks.query()).pending.some((waiter) => waiter.name === name),
    `a waiter for ${name}`,
  )

describe('a request for several names', { concurrency: 4 }, () => {
  for (const inTurn of [false, true]) {
    describe(inTurn ? 'in turn' : 'at once', () => {
      test('holds all locks while the callback runs, and resolves with its result', async (t) => {
        const { locks, other } = twoManagers(t, redis)
        const inside = await locks.request(['b', 'a'], { inTurn }, () => areFree(other, 'a', 'b'))
        assert.deepEqual(inside, [false, false])
        assert.deepEqual(await areFree(other, 'a', 'b'), [true, true])
      })

      test('passes one object that describes the locks in the order of the names', async (t) => {
        const { locks } = twoManagers(t, redis)
        const group = await locks.request(['b', 'a'], { inTurn, ttl: 60_000 }, (group) => {
          assert.deepEqual(group.names, ['b', 'a'])
          assert.deepEqual(
            group.locks.map((lock) => `${lock} ${lock.name} ${lock.mode}`),
            ['[object Lock] b exclusive', '[object Lock] a exclusive'],
          )
          assert.equal(group.fencingToken, Math.max(...group.locks.map((one) => one.fencingToken)))
          assert.deepEqual([group.state, group.signal.aborted], ['held', false])
          assert.ok(group.remaining > 30_000 && group.remaining <= 60_000)
          return group
        })
        assert.deepEqual([group.state, group.remaining], ['released', 0])
      })

      test('rejects when one lock is lost, and holds the rest until the callback settles', async (t) => {
        const { locks, other } = twoManagers(t, redis)
        const { lock: group, open, done } = await hold(locks, ['a', 'b'], { inTurn })
        await other.forceRelease('b')

        assertLost(await aborted(group.signal), 'b')
        await assert.rejects(done, isAbort)
        await assert.rejects(done, { resource: ['a', 'b'] })
        assert.deepEqual([group.state, group.remaining], ['lost', 0])
        assert.equal(await isFree(other, 'a'), false)
        open()
        assert.ok(await other.acquire('a', { timeout: 10_000 }))
      })

      test('gives up on ifAvailable, timeout and signal, and keeps no lock', async (t) => {
        const { locks, other, pttl } = twoManagers(t, redis)
        await other.acquire('b')
        const request = (options, callback = never) =>
          locks.request(['a', 'b'], { inTurn, ...options }, callback)

        assert.equal(await request({ ifAvailable: true }, (group) => group), null)
        const controller = new AbortController()
        const waiting = request({ signal: controller.signal })
        await waitsFor(other, 'b')
        controller.abort('stop')
        await assert.rejects(waiting, (reason) => reason === 'stop')
        const timedOut = { name: 'TimeoutError', resource: ['a', 'b'] }
        await assert.rejects(request({ timeout: 1000 }), timedOut)
        await eventually(async () => (await pttl('a')) === -2, 'the rollback')
      })

      test(`holds ${inTurn ? 'the earlier locks' : 'no lock'} while it waits`, async (t) => {
        const { locks, other, pttl } = twoManagers(t, redis)
        const holder = await other.acquire('b')
        const waiting = locks.request(['a', 'b'], { inTurn }, () => 'ran')
        await waitsFor(other, 'b')
        assert.equal((await pttl('a')) > 0, inTurn)
        await holder.release()
        assert.equal(await waiting, 'ran')
      })

      test('renews all locks', async (t) => {
        const { locks, keyPrefix } = twoManagers(t, redis)
        await locks.request(['a', 'b'], { inTurn, ttl: 1500 }, () =>
          Promise.all(['a', 'b'].map((name) => redis.renewed(keyPrefix + name))),
        )
      })

      test('does not deadlock with the same names in the opposite order', async (t) => {
        const { locks, other } = twoManagers(t, redis)
        let inside = 0
        const work = async () => {
          assert.equal(++inside, 1)
          await new Promise(setImmediate)
          inside -= 1
        }
        const repeat = async (manager, names) => {
          for (let round = 0; round < 5; round++) await manager.request(names, { inTurn }, work)
        }
        await Promise.all([repeat(locks, ['a', 'b']), repeat(other, ['b', 'a'])])
      })
    })
  }

  test('releases all locks if the callback throws', async (t) => {
    const { locks, other } = twoManagers(t, redis)
    const failing = locks.request(['a', 'b'], () => Promise.reject(new Error('failed')))
    await assert.rejects(failing, /failed/)
    assert.deepEqual(await areFree(other, 'a', 'b'), [true, true])
  })

  test('passes the same kind of object for a list of one', async (t) => {
    const { locks } = twoManagers(t, redis)
    assert.deepEqual(await locks.request(['a'], ({ names }) => names), ['a'])
  })

  test('takes shared locks and permits only with inTurn', async (t) => {
    const { locks, other } = twoManagers(t, redis)
    for (const options of [{ mode: 'shared' }, { permits: 2 }]) {
      const refused = { name: 'TypeError', message: /inTurn/ }
      await assert.rejects(locks.request(['a', 'b'], options, never), refused)
      const joined = await locks.request(['a', 'b'], { ...options, inTurn: true }, () =>
        other.request('b', { ...options, ifAvailable: true }, (lock) => lock !== null),
      )
      assert.equal(joined, true)
    }
  })

  test('rejects steal and bad arguments', async (t) => {
    const { locks } = twoManagers(t, redis)
    const stealing = locks.request(['a', 'b'], { steal: true }, never)
    await assert.rejects(stealing, { name: 'NotSupportedError', message: /steal/ })
    for (const [names, options, ...expectation] of [
      [[], {}, 'resources', /distinct/, /none/],
      [['a', 'a'], {}, 'resources', /distinct/, /duplicate/],
      [['a', ''], {}, 'resources', /names/, /''|""|empty/],
      [['a', 5], {}, 'resources', /names/, /5/],
      [['a', 'b'], { inTurn: 1 }, 'inTurn', /boolean/, /1/],
    ]) {
      const isExpected = badOption(TypeError, ...expectation)
      await assert.rejects(locks.request(names, options, never), isExpected)
    }
  })
})

test('concurrent requests for lists and single names learn only of their own losses', async (t) => {
  const { locks } = twoManagers(t, redis)
  const loop = async (caller) => {
    for (let round = 0; round < 100; round++) {
      await locks.request(caller % 2 ? [`a${caller}`, `b${caller}`] : `a${caller}`, async () => {})
    }
  }

  await Promise.all(Array.from({ length: 10 }, (_, caller) => loop(caller)))

  assert.deepEqual((await locks.query()).held, [])
})

test('a Set or an iterator of names is a list', async (t) => {
  const { locks, other } = twoManagers(t, redis)
  for (const names of [new Set(['a', 'b', 'a']), new Map([['a'], ['b']]).keys()]) {
    await locks.request(names, async (list) => {
      assert.deepEqual(list.names, ['a', 'b'])
      assert.deepEqual(await areFree(other, 'a', 'b'), [false, false])
    })
  }
})

test('an endless iterator is read only up to the limit on names', async (t) => {
  let count = 0
  function* names() {
    for (;;) yield `${++count}`
  }
  const request = twoManagers(t, redis).locks.request(names(), never)
  await assert.rejects(request, badOption(RangeError, 'names', /50000/, /50001/))
  assert.equal(count, 50_001)
})

test('other values become one name, with one warning if that looks accidental', async (t) => {
  const { locks } = twoManagers(t, redis)
  const warned = []
  process.on('warning', ({ code, message }) => {
    if (code === 'DIST_LOCK_COERCED_NAME') warned.push(/'(.*)'/.exec(message)[1])
  })
  for (const name of [undefined, undefined, Promise.resolve(), 7, 'null', Buffer.from('a')]) {
    assert.equal(await locks.request(name, (lock) => lock.name), `${name}`)
  }
  assert.deepEqual(warned, ['undefined', '[object Promise]'])
})

test("the list's signal has aborted if it is first read after the loss", async (t) => {
  const { locks, other } = twoManagers(t, redis)
  const { lock: list, open } = await hold(locks, ['a', 'b'])
  await Promise.all([aborted(list.locks[1].signal), other.forceRelease('b')])

  const { reason } = list.signal
  open()

  assertLost(reason, 'b')
})

test("the list's signal has aborted when a listener of one of its locks runs", async (t) => {
  const { locks, other } = twoManagers(t, redis)
  let seen

  const request = locks.request(['a', 'b'], async (list) => {
    const [{ signal }, [first]] = [list, list.locks]
    first.signal.onabort = () => (seen = signal.aborted)
    await Promise.all([aborted(first.signal), other.forceRelease('a')])
  })

  await assert.rejects(request, isAbort)
  assert.equal(seen, true)
})
