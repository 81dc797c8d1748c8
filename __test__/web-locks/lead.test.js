'use strict'

// `lead`: leader election. locking/max-stall.test.js covers a leader whose event loop hangs.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
// Loading this inside a test can block the event loop beyond a concurrent test's `maxStall`.
const { createClient } = require('redis-5')
const { runChild } = require('../support/child.js')
const { aborted, assertPending, badOption, never, twoManagers } = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { assertLost, eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')
const { deferred, isFree } = require('../support/web-locks.js')

const redis = sharedRedis()

const warnings = []
process.on('warning', (warning) => warnings.push(warning))

/**
 * Calls `lead`. `term(n)` waits for the nth call of the callback, which runs until the test calls
 * the term's `open` or `reject`.
 */
function campaign(t, locks, options, name = 'a') {
  const controller = new AbortController()
  const terms = []
  const done = locks.lead(name, { signal: controller.signal, ...options }, (lock) => {
    terms.push({ lock, ...deferred() })
    return terms.at(-1).promise
  })
  done.catch(() => {})
  t.after(() => {
    controller.abort()
    for (const { open } of terms) open()
  })
  const term = (number) => eventually(() => terms[number - 1], `term ${number}`)
  return { done, terms, term, stop: (reason) => controller.abort(reason) }
}

const waits = (locks) =>
  eventually(async () => (await locks.query()).pending.length === 1, 'a waiting candidate')

describe('lead', { concurrency: 4 }, () => {
  test('one candidate leads, and the next takes over when it steps down', async (t) => {
    const { locks, other } = twoManagers(t, redis)
    const first = campaign(t, locks)
    const { lock, open } = await first.term(1)
    const second = campaign(t, other)
    await waits(locks)
    assert.deepEqual([lock.name, lock.mode, lock.state], ['a', 'exclusive', 'held'])
    assert.equal(second.terms.length, 0)

    first.stop()
    open()
    assert.ok((await second.term(1)).lock.fencingToken > lock.fencingToken)
  })

  test('after a loss, it campaigns again, but only once the callback has settled', async (t) => {
    const { locks, other } = twoManagers(t, redis)
    const candidate = campaign(t, locks)
    const { lock, open } = await candidate.term(1)
    await other.forceRelease('a')
    assertLost(await aborted(lock.signal))
    assert.equal(lock.state, 'lost')

    // Several times the first backoff.
    await sleep(500)
    assert.equal(await isFree(other, 'a'), true)
    open('ignored')
    const next = (await candidate.term(2)).lock
    assert.ok(next.fencingToken > lock.fencingToken)
    assert.equal(next.signal.aborted, false)
  })

  test('the backoff grows while terms keep ending in a loss', async (t) => {
    const { locks, other } = twoManagers(t, redis)
    const candidate = campaign(t, locks)
    for (const [index, shortest] of [50, 100, 200, 400].entries()) {
      const { lock, open } = await candidate.term(index + 1)
      await other.forceRelease('a')
      await aborted(lock.signal)
      const since = performance.now()
      open()
      await candidate.term(index + 2)
      assert.ok(performance.now() - since >= 0.8 * shortest)
    }
  })

  test('it leads again after an outage, and warns once about the failed campaigns', async (t) => {
    const { keyPrefix } = twoManagers(t, redis)
    const proxy = await startProxy(t, redis)
    const locks = managerFor(t, proxy.url, { keyPrefix, connectTimeout: 200 })
    const candidate = campaign(t, locks, { ttl: 1000 }, 'outage')
    const { lock, open } = await candidate.term(1)
    // On a busy machine, the first connection may have timed out too, with a warning of its own.
    const earlier = warnings.length
    const failures = () =>
      warnings
        .slice(earlier)
        .filter(
          ({ code, message }) => code === 'DIST_LOCK_CAMPAIGN_FAILED' && message.includes('outage'),
        )

    proxy.close()
    assertLost(await aborted(lock.signal), 'outage')
    open()
    await eventually(() => failures().length > 0, 'the warning')
    // Long enough for another campaign to fail.
    await sleep(800)
    await proxy.accept()
    assert.equal((await candidate.term(2)).lock.state, 'held')
    assert.equal(failures().length, 1)
  })

  for (const [cause, stepDown, isReason] of [
    ['its signal aborts', ({ stop }) => stop('shutdown'), (reason) => reason === 'shutdown'],
    ['the manager closes', (_, locks) => locks.close(), ({ code }) => code === 'ERR_LOCK_CLOSED'],
  ]) {
    test(`when ${cause}, it renews the lock until the callback settles, then releases and resolves`, async (t) => {
      const { locks, other, keyPrefix, pttl } = twoManagers(t, redis)
      const candidate = campaign(t, locks, { ttl: 1500 })
      const { lock, open } = await candidate.term(1)

      stepDown(candidate, locks)
      assert.ok(isReason(await aborted(lock.signal)))
      await redis.renewed(`${keyPrefix}a`)
      assert.equal(lock.state, 'held')
      await assertPending(candidate.done, other)
      open('ignored')
      assert.equal(await candidate.done, undefined)
      assert.equal(await pttl('a'), -2)
    })

    test(`when ${cause}, a waiting candidate resolves and leaves the queue`, async (t) => {
      const { locks, other } = twoManagers(t, redis)
      await other.acquire('a')
      const candidate = campaign(t, locks)
      await waits(other)

      stepDown(candidate, locks)
      assert.equal(await candidate.done, undefined)
      assert.equal(candidate.terms.length, 0)
      await eventually(async () => (await other.query()).pending.length === 0, 'an empty queue')
    })
  }

  test('close({ release: true }) releases at once, and lead waits for the callback', async (t) => {
    const { locks, other } = twoManagers(t, redis)
    const candidate = campaign(t, locks)
    const { lock, open } = await candidate.term(1)
    await locks.close({ release: true })

    assert.equal(lock.signal.aborted, true)
    assert.equal(await isFree(other, 'a'), true)
    await assertPending(candidate.done, other)
    open()
    assert.equal(await candidate.done, undefined)
  })

  test('it resolves at once with an aborted signal or a closed manager', async (t) => {
    const { locks } = twoManagers(t, redis)
    assert.equal(await locks.lead('a', { signal: AbortSignal.abort() }, never), undefined)
    await locks.close()
    assert.equal(await locks.lead('a', never), undefined)
  })

  test('if the callback settles first, it releases the lock and settles the same way', async (t) => {
    const { locks, pttl } = twoManagers(t, redis)
    assert.equal(await locks.lead('a', async () => 'result'), 'result')
    assert.equal(await pttl('a'), -2)
    for (const error of [new Error('failed'), new DOMException('its own', 'AbortError')]) {
      const leading = locks.lead('a', () => {
        throw error
      })
      await assert.rejects(leading, (thrown) => thrown === error)
      assert.equal(await pttl('a'), -2)
    }
  })

  for (const [what, errorOf] of [
    ['the reason of the abort', (signal) => signal.reason],
    ['an AbortError', (signal) => sleep(1, undefined, { signal }).catch((error) => error)],
    ['a cancellation by name', () => Object.assign(new Error(), { name: 'CanceledError' })],
    ['a cancellation by class', () => new (class APIUserAbortError extends Error {})()],
    ['a cancellation by flag', () => Object.assign(new Error(), { isCanceled: true })],
    [
      'a wrapped reason',
      ({ reason }) => new Error('', { cause: new Error('', { cause: reason }) }),
    ],
    [
      'an outage error',
      (_, t) =>
        managerFor(t, `unix://${redis.path}.missing`, { connectTimeout: 1 })
          .acquire('b')
          .catch((error) => error),
    ],
  ]) {
    test(`after an abort, a rejection with ${what} is ignored`, async (t) => {
      const { locks, other } = twoManagers(t, redis)
      const candidate = campaign(t, locks)
      const first = await candidate.term(1)
      await other.forceRelease('a')
      await aborted(first.lock.signal)
      first.reject(await errorOf(first.lock.signal, t))

      const second = await candidate.term(2)
      candidate.stop(new Error('shutdown'))
      second.reject(await errorOf(second.lock.signal, t))
      assert.equal(await candidate.done, undefined)
    })
  }

  test('after an abort, any other rejection rejects lead', async (t) => {
    const { locks, other } = twoManagers(t, redis)
    for (const abort of [({ stop }) => stop(), () => other.forceRelease('a')]) {
      const candidate = campaign(t, locks)
      const { lock, reject } = await candidate.term(1)
      await abort(candidate)
      await aborted(lock.signal)
      const error = new Error('failed')
      reject(Object.assign(error, { code: 'ECONNABORTED', isCanceled: false, cause: error }))
      await assert.rejects(candidate.done, /failed/)
    }
  })

  test("its own maxHold ends a term, and the manager's does not", async (t) => {
    const { locks } = twoManagers(t, redis, { ttl: 1000, maxHold: 1, maxStall: Infinity })
    const unlimited = await campaign(t, locks, {}, 'b').term(1)
    const limited = await campaign(t, locks, { maxHold: 1500 }).term(1)
    assert.match((await aborted(limited.lock.signal)).message, /maxHold/)
    assert.equal(unlimited.lock.state, 'held')
  })

  test('it keeps the process alive while it is pending, and no longer', async (t) => {
    const { code, messages } = await runChild(t, {}, async ({ distLock, send }) => {
      // The timer of this signal does not keep the process alive.
      const signal = AbortSignal.timeout(1000)
      await distLock('memory:').lead('a', { signal }, async (lock) => {
        await require('node:events').once(lock.signal, 'abort')
        send('stepped down')
      })
      send('resolved')
    })
    assert.deepEqual([code, messages], [0, [['stepped down'], ['resolved']]])
  })

  test('a wrong password rejects', async (t) => {
    const { host, port } = await startRedis(t, { password: 'right' })
    const locks = managerFor(t, { host, port, password: 'wrong' })
    await assert.rejects(locks.lead('a', never), { code: 'ERR_LOCK_REDIS', redisCode: 'WRONGPASS' })
  })

  test('a wrong password from a function warns and is retried', async (t) => {
    const { host, port } = await startRedis(t, { password: 'right' })
    const warning = () => warnings.find(({ message }) => message.includes("'token'"))
    const password = () => (warning() ? 'right' : 'stale')
    const locks = managerFor(t, { host, port, password }, { connectTimeout: 1000 })
    // `lead` warns only once, and a slow first connection would take that warning.
    const isRefused = () => locks.info().catch(({ redisCode }) => redisCode === 'WRONGPASS')
    await eventually(isRefused, 'the server refuses the password')

    assert.equal(await locks.lead('token', () => 'led'), 'led')

    assert.match(warning().message, /WRONGPASS/)
  })

  test('when the client closes, the leader steps down and a waiting candidate resolves', async (t) => {
    const { other, keyPrefix } = twoManagers(t, redis)
    const client = createClient({ url: redis.url })
    await client.connect()
    const locks = managerFor(t, client, { keyPrefix })
    const leader = campaign(t, locks)
    const { lock, open } = await leader.term(1)
    const standby = campaign(t, locks)
    await waits(other)

    client.destroy()

    assert.equal(lock.signal.aborted, true)
    assert.deepEqual([lock.signal.reason.code, lock.state], ['ERR_LOCK_CLOSED', 'held'])
    assert.equal(await standby.done, undefined)
    open('ignored')
    assert.equal(await leader.done, undefined)
    assert.ok(await other.acquire('a', { timeout: 10_000 }))
    await assert.rejects(locks.lead('a', never), { code: 'ERR_LOCK_CLOSED' })
  })

  test('a reconnected client causes a warning for each campaign that is not resumed', async (t) => {
    const client = await createClient({ url: redis.url }).connect()
    const locks = managerFor(t, client)
    t.after(() => client.destroy())
    const all = ['resumed', 'stopped', 'forgotten'].map((name) => campaign(t, locks, {}, name))
    const terms = await Promise.all(all.map(({ term }) => term(1)))
    await client.close()
    for (const { lock, open } of terms) open(lock.signal.reason)
    await Promise.all(all.map(({ done }) => done))
    all[1].stop()

    await client.connect()
    campaign(t, locks, {}, 'resumed')

    const ended = () => warnings.filter(({ code }) => code === 'DIST_LOCK_CAMPAIGN_ENDED')
    await eventually(() => ended().length > 0, 'the warning')
    assert.equal(ended().length, 1)
    assert.match(ended()[0].message, /'forgotten'/)
  })

  for (const settle of ['open', 'reject']) {
    test(`the signal aborts before the release when the callback settles by ${settle}`, async (t) => {
      const candidate = campaign(t, twoManagers(t, redis).locks)
      const term = await candidate.term(1)
      const { lock } = term
      const seen = []
      lock.signal.onabort = () => seen.push(lock.signal.reason.name, lock.state)

      term[settle]('outcome')

      assert.equal(await candidate.done.catch((error) => error), 'outcome')
      assert.deepEqual(seen, ['AbortError', 'held'])
    })
  }

  test('a bad argument is rejected with its name, the expectation and the value', async (t) => {
    const { locks } = twoManagers(t, redis)
    for (const [args, ...expectation] of [
      [[['a', 'b'], never], TypeError, 'name', /string/, /array|object/i],
      [['a', {}], TypeError, 'callback', /function/, /object/i],
      [['a', 5, never], TypeError, 'options', /object/, /number/],
      [['a', { ttl: 0 }, never], RangeError, 'ttl', /integer/, /0/],
      [['a', { signal: 5 }, never], TypeError, 'signal', /AbortSignal/, /5/],
      [['a', { owner: 5 }, never], TypeError, 'owner', /string/, /5/],
      [['a', { timeout: 5 }, never], TypeError, 'lead', /signal, owner/, /timeout/],
      [['a', { minHold: 5 }, never], TypeError, 'lead', /signal, owner/, /minHold/],
    ]) {
      await assert.rejects(locks.lead(...args), badOption(...expectation))
    }
  })
})

test('lead resolves if its callback fails to acquire another lock during a shutdown', async (t) => {
  const { locks } = twoManagers(t, redis)
  const leading = deferred()
  const done = locks.lead('a', async (lock) => {
    leading.open()
    await aborted(lock.signal)
    await locks.request('b', never)
  })
  await leading.promise

  await locks.close({ drain: true })

  assert.equal(await done, undefined)
})

test('the signal of a reentrant request aborts when its leader steps down', async (t) => {
  const { locks } = twoManagers(t, redis, { reentrant: true })
  const stop = new AbortController()
  let reason

  await locks.lead('a', { signal: stop.signal }, () =>
    locks.request('a', (inner) => {
      stop.abort('shutdown')
      reason = inner.signal.reason
    }),
  )

  assert.equal(reason, 'shutdown')
})

test('the end of a term does not abort the reentrant request around it', async (t) => {
  const { locks } = twoManagers(t, redis, { reentrant: true })
  await locks.request('a', async (outer) => {
    const term = await locks.lead('a', (lock) => lock)
    assert.deepEqual([term.signal.aborted, outer.signal.aborted], [true, false])
  })
})
