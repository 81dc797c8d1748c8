'use strict'

// How version 2 interpreted numeric arguments and options.

const assert = require('node:assert/strict')
const { setTimeout: sleep } = require('node:timers/promises')
const { inspect } = require('node:util')
const { callAsync, bothVersions, recordCall } = require('../support/both-versions.js')

const { each, same, differs } = bothVersions({
  users: { classic: 'on >secret ~lock:* &* +@all' },
})
// Number handling does not depend on the client.
const ONE_CLIENT = { kinds: ['redis-3.1'] }
/** A user without access to the queue keys, so each attempt is one command, as in version 2. */
const POLLING = { ...ONE_CLIENT, settings: { username: 'classic', password: 'secret' } }

/** Counts the scripts that are sent for `key` while `run` runs. */
async function countAttempts(redis, key, run) {
  const monitor = await redis.monitor()
  try {
    await run()
    const lines = await monitor.lines()
    return lines.filter((line) => / "eval(sha)?" /i.test(line) && line.includes(`"${key}"`)).length
  } finally {
    monitor.stop()
  }
}

const ATTEMPTS = [
  [0, 1],
  [1, 2],
  [3, 4],
  [2.7, 3],
  ['2', 3],
  [true, 2],
  ...[null, NaN, -2, 0.5, false, -Infinity, '', '-1', 'abc', {}].map((value) => [value, 1]),
]

for (const [maxRetries, expected] of ATTEMPTS) {
  each(
    `in polling mode, maxRetries ${inspect(maxRetries)} makes ${expected} attempt(s)`,
    async ({ locks, distLock, client, redis }) => {
      await callAsync(locks.acquire, 'a')
      const impatient = distLock(client, { maxRetries, retryDelay: 5 })

      const attempts = await countAttempts(redis, 'lock:a', async () => {
        assert.equal(await callAsync(impatient.acquire, 'a'), false)
      })

      assert.equal(attempts, expected)
    },
    POLLING,
  )

  each(
    `maxRetries ${inspect(maxRetries)} gives up after the time for ${expected} attempt(s)`,
    async ({ locks, distLock, client }) => {
      await callAsync(locks.acquire, 'a')
      // With a single attempt, a long delay exposes any wait for a retry that should not happen.
      const retryDelay = expected === 1 ? 20000 : 40
      const impatient = distLock(client, { maxRetries, retryDelay })

      const started = performance.now()
      assert.equal(await callAsync(impatient.acquire, 'a'), false)
      const took = performance.now() - started

      // Timers may be some milliseconds early.
      if (expected > 1) assert.ok(took > (expected - 1) * 36, `${took} ms`)
      assert.ok(took < 10000, `${took} ms`)
    },
    ONE_CLIENT,
  )
}

each(
  'in polling mode, the number of attempts is exact however short the delay is',
  async ({ locks, distLock, client, redis }) => {
    await callAsync(locks.acquire, 'a')
    const impatient = distLock(client, { maxRetries: 3, retryDelay: 1 })

    const attempts = await countAttempts(redis, 'lock:a', async () => {
      for (let call = 0; call < 150; call++) {
        assert.equal(await callAsync(impatient.acquire, 'a'), false)
      }
    })

    assert.equal(attempts, 150 * 4)
  },
  POLLING,
)

for (const maxRetries of [-1, Infinity, undefined]) {
  each(
    `maxRetries ${maxRetries} retries indefinitely`,
    async ({ locks, distLock, client }) => {
      const lock = await callAsync(locks.acquire, 'a')
      const patient = distLock(client, { maxRetries, retryDelay: 1 })

      const waiting = callAsync(patient.acquire, 'a')
      const first = await Promise.race([waiting, sleep(200, 'still waiting')])
      await callAsync(lock.release)

      assert.equal(first, 'still waiting')
      assert.equal((await waiting).key, 'lock:a')
    },
    ONE_CLIENT,
  )
}

for (const retryDelay of [0, null, NaN, -5, '5', 'abc', 0.5, undefined]) {
  each(
    `in polling mode, retryDelay ${inspect(retryDelay)} is accepted`,
    async ({ locks, distLock, client, redis }) => {
      await callAsync(locks.acquire, 'a')
      const impatient = distLock(client, { maxRetries: 3, retryDelay })

      const attempts = await countAttempts(redis, 'lock:a', async () => {
        assert.equal(await callAsync(impatient.acquire, 'a'), false)
      })

      assert.equal(attempts, 4)
    },
    POLLING,
  )

  each(
    `retryDelay ${inspect(retryDelay)} means a short delay`,
    async ({ locks, distLock, client }) => {
      await callAsync(locks.acquire, 'a')
      const impatient = distLock(client, { maxRetries: 3, retryDelay })

      const started = performance.now()
      assert.equal(await callAsync(impatient.acquire, 'a'), false)

      const took = performance.now() - started
      assert.ok(took < 10000, `${took} ms`)
    },
    ONE_CLIENT,
  )
}

for (const retryDelay of [60, '60']) {
  for (const [where, options] of [
    ['', ONE_CLIENT],
    ['in polling mode, ', POLLING],
  ]) {
    each(
      `${where}attempts are at least ${inspect(retryDelay)} ms apart`,
      async ({ locks, distLock, client }) => {
        await callAsync(locks.acquire, 'a')
        const impatient = distLock(client, { maxRetries: 3, retryDelay })

        const started = performance.now()
        await callAsync(impatient.acquire, 'a')

        // Timers may be some milliseconds early.
        assert.ok(performance.now() - started > 3 * 55)
      },
      options,
    )
  }
}

for (const ttl of ['4000', 4000]) {
  each(
    `ttl ${inspect(ttl)} is 4000 ms`,
    async ({ distLock, client, redis }) => {
      await callAsync(distLock(client, { ttl }).acquire, 'a')

      const pttl = await redis.command('PTTL', 'lock:a')
      assert.ok(pttl <= 4000 && pttl > 0, `pttl ${pttl}`)
    },
    ONE_CLIENT,
  )
}

const OUT_OF_RANGE = [0, 2, -1, -0.5, 1.5, Infinity, '0', '-5', '1.5', 2 ** 53]
const NOT_NUMBERS = [NaN, null, 'abc', '', {}, [], true, '4x']

for (const [type, values] of [
  ['RangeError', OUT_OF_RANGE],
  ['TypeError', NOT_NUMBERS],
]) {
  for (const ttl of values) {
    differs(
      `ttl ${inspect(ttl)} is a ${type}, and nothing is written`,
      async ({ distLock, client, redis }) => {
        const locks = distLock(client, { ttl })

        const call = await recordCall((callback) => locks.acquire('a', callback))
        await assert.rejects(locks.acquire('a'), { name: type })

        assert.match(call.calls[0].args[0], /^(Range|Type)Error: .*`ttl`/)
        assert.equal(call.calls[0].args.length, 1)
        assert.equal(await callAsync(locks.getAcquiredLock, 'a'), null)
        assert.deepEqual(await redis.lockKeys(), [])
      },
      ONE_CLIENT,
    )
  }
}

same(
  'extend(-1) deletes the lock and returns true',
  async ({ locks, redis }) => {
    const lock = await callAsync(locks.acquire, 'a')

    const call = await recordCall((callback) => lock.extend(-1, callback))

    assert.equal(call.calls[0].args[1], true)
    return [call, await redis.command('EXISTS', 'lock:a')]
  },
  ONE_CLIENT,
)

for (const milliseconds of [1, 2]) {
  same(
    `extending by ${milliseconds} ms returns true`,
    async ({ locks }) => {
      const lock = await callAsync(locks.acquire, 'a')
      return recordCall((callback) => lock.extend(milliseconds, callback))
    },
    ONE_CLIENT,
  )
}

const EXTENSIONS = [1.5, -0.5, 0.1, 1e-7, -1, -1e15, Infinity, -Infinity, 1e15, 1e21, 2 ** 53]

for (const milliseconds of [...EXTENSIONS, 9.2e18, 1e19, 1e300]) {
  same(
    `extending by ${milliseconds} behaves as in version 2`,
    async ({ locks, redis }) => {
      const lock = await callAsync(locks.acquire, 'a')

      const call = await recordCall((callback) => lock.extend(milliseconds, callback))

      const pttl = await redis.command('PTTL', 'lock:a')
      return [call, pttl > 0 ? Math.round(pttl / 30000) : pttl]
    },
    ONE_CLIENT,
  )
}

each(
  'extending by a fraction fails with a Redis error and leaves the lock unchanged',
  async ({ locks, redis }) => {
    const lock = await callAsync(locks.acquire, 'a')

    const call = await recordCall((callback) => lock.extend(1.5, callback))

    assert.deepEqual(call.calls[0].args, ['refused by Redis: value is not an integer'])
    assert.ok((await redis.command('PTTL', 'lock:a')) > 10000)
    assert.equal(await callAsync(lock.release), true)
  },
  ONE_CLIENT,
)

each(
  'extending replaces the remaining TTL instead of adding to it',
  async ({ locks, redis }) => {
    const lock = await callAsync(locks.acquire, 'a')

    await callAsync(lock.extend, 5000)
    const shorter = await redis.command('PTTL', 'lock:a')
    await callAsync(lock.extend, 90000)
    const longer = await redis.command('PTTL', 'lock:a')

    assert.ok(shorter <= 5000, `${shorter}`)
    assert.ok(longer > 60000 && longer <= 90000, `${longer}`)
  },
  ONE_CLIENT,
)
