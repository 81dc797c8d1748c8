'use strict'

// Version 2's argument validation and its exact messages.

const assert = require('node:assert/strict')
const { inspect } = require('node:util')
const { callAsync, bothVersions, recordCall, normalize } = require('../support/both-versions.js')

const { each, same, differs } = bothVersions()
// Invalid arguments never reach a client, so one kind of client is enough.
const ONE_CLIENT = { kinds: ['redis-3.1'] }

const NAME = 'Error: resourceName is required and must be a string'
const ID = 'Error: id is required and must be a string'
const MILLISECONDS = 'Error: milliseconds is required and must be a number'
const OWNER = 'Error: owner must be a string'

/**
 * The record of a call that invoked its callback synchronously with an error and returned the callback's
 * result.
 */
const refused = (text) => ({
  calls: [{ args: [text], sync: true, this: undefined }],
  returned: 'what the callback returned',
})

const objects = [null, {}, [], ['a'], new String('a'), new Date(0), /a/, () => {}]
const invalidNames = [undefined, '', 0, 7, NaN, true, false, 10n, Symbol('a'), ...objects]

for (const name of invalidNames) {
  const shown = inspect(name)

  each(
    `the name ${shown} is refused by every method`,
    async ({ locks }) => {
      const calls = [
        await recordCall((callback) => locks.getAcquiredLock(name, callback)),
        await recordCall((callback) => locks.releaseLock(name, 'id', callback)),
        await recordCall((callback) => locks.extendLock(name, 'id', 1000, callback)),
      ]
      // Version 3 accepts an array of names as a multi-lock.
      if (!Array.isArray(name)) {
        calls.push(await recordCall((callback) => locks.acquire(name, 'owner', callback)))
      }

      assert.deepEqual(calls, Array(calls.length).fill(refused(NAME)))
    },
    ONE_CLIENT,
  )

  each(
    `the id ${shown} is refused`,
    async ({ locks }) => {
      const calls = [
        await recordCall((callback) => locks.releaseLock('a', name, callback)),
        await recordCall((callback) => locks.extendLock('a', name, 1000, callback)),
      ]

      assert.deepEqual(calls, Array(2).fill(refused(ID)))
    },
    ONE_CLIENT,
  )
}

differs(
  'acquire(name, callback) reports an invalid name to the callback',
  async ({ locks }) => {
    for (const name of ['', 7, undefined, new String('a')]) {
      assert.deepEqual(await recordCall((callback) => locks.acquire(name, callback)), refused(NAME))
    }
  },
  ONE_CLIENT,
)

for (const owner of [undefined, null, 0, 7, NaN, true, false, 10n, Symbol('o'), [], ['o']]) {
  each(
    `the owner ${inspect(owner)} is refused`,
    async ({ locks }) => {
      const call = await recordCall((callback) => locks.acquire('a', owner, callback))

      assert.deepEqual(call, refused(OWNER))
    },
    ONE_CLIENT,
  )
}

for (const owner of [new String('o'), new Date(0), /o/, new Map(), new Error('o')]) {
  each(
    `the owner ${inspect(owner, { breakLength: Infinity }).split('\n')[0]} is refused`,
    async ({ locks }) => {
      const call = await recordCall((callback) => locks.acquire('a', owner, callback))

      assert.deepEqual(call, refused(OWNER))
    },
    ONE_CLIENT,
  )
}

differs(
  "a plain object in place of the owner is used as the call's options",
  async ({ locks, redis }) => {
    const lock = await callAsync(locks.acquire, 'a', { owner: 'me', ttl: 90000 })

    assert.equal(lock.owner, 'me')
    assert.ok((await redis.command('PTTL', 'lock:a')) > 60000)
    assert.equal((await callAsync(locks.acquire, 'b', {})).owner, '')
    assert.equal((await callAsync(locks.acquire, 'c', Object.create(null))).owner, '')
  },
  ONE_CLIENT,
)

for (const milliseconds of [
  undefined,
  null,
  0,
  -0,
  NaN,
  '100',
  '',
  true,
  [],
  {},
  10n,
  Symbol('m'),
]) {
  each(
    `extending by ${inspect(milliseconds)} is refused`,
    async ({ locks }) => {
      const lock = await callAsync(locks.acquire, 'a')

      const onManager = await recordCall((callback) =>
        locks.extendLock('a', lock.id, milliseconds, callback),
      )
      const onLock = await recordCall((callback) => lock.extend(milliseconds, callback))

      assert.deepEqual(onManager, refused(MILLISECONDS))
      assert.deepEqual(onLock, { ...refused(MILLISECONDS), returned: undefined })
    },
    ONE_CLIENT,
  )
}

each(
  'the name is validated before the id, and the id before the milliseconds',
  async ({ locks }) => {
    const calls = [
      await recordCall((callback) => locks.extendLock('', '', 0, callback)),
      await recordCall((callback) => locks.releaseLock('', '', callback)),
      await recordCall((callback) => locks.acquire('', 7, callback)),
      await recordCall((callback) => locks.extendLock('a', '', 0, callback)),
      await recordCall((callback) => locks.extendLock('a', 'id', 0, callback)),
    ]

    assert.deepEqual(calls, [NAME, NAME, NAME, ID, MILLISECONDS].map(refused))
  },
  ONE_CLIENT,
)

each(
  'calls with invalid arguments send nothing to Redis',
  async ({ locks, client, kind, redis }) => {
    await callAsync(locks.getAcquiredLock, 'a')
    await kind.command(client, 'ping')
    const monitor = await redis.monitor()

    locks.acquire('', 'owner', () => {})
    locks.acquire('a', 7, () => {})
    locks.getAcquiredLock('', () => {})
    locks.releaseLock('a', '', () => {})
    locks.extendLock('a', 'id', 0, () => {})
    await callAsync(locks.getAcquiredLock, 'the end')

    const lines = await monitor.lines()
    const sent = lines.filter((line) => line.includes('lock:') && !line.includes(' lua]'))
    assert.equal(sent.length, 1)
    monitor.stop()
  },
  ONE_CLIENT,
)

each(
  'an exception from a callback that receives a validation error reaches the caller',
  async ({ locks }) => {
    const thrown = new Error('thrown')
    const callback = () => {
      throw thrown
    }
    const lock = await callAsync(locks.acquire, 'a')

    for (const call of [
      () => locks.acquire('', 'owner', callback),
      () => locks.acquire('a', 7, callback),
      () => locks.getAcquiredLock('', callback),
      () => locks.releaseLock('a', '', callback),
      () => locks.extendLock('a', 'id', 0, callback),
      () => lock.extend(0, callback),
    ]) {
      assert.throws(call, (error) => error === thrown)
    }
  },
  ONE_CLIENT,
)

each(
  'acquire(name, callback, other) calls the first with the owner ""',
  async ({ locks }) => {
    let other = 0

    const call = await recordCall((callback) => locks.acquire('a', callback, () => other++))

    assert.equal(call.calls[0].args[1].aLock.find(([name]) => name === 'owner')[1], '')
    assert.equal(other, 0)
  },
  ONE_CLIENT,
)

same(
  'a non-function callback together with an invalid argument throws a TypeError',
  async ({ locks }) => {
    const lock = await callAsync(locks.acquire, 'a')
    const threw = []
    for (const callback of [null, 5, 'callback', {}, true]) {
      for (const call of [
        () => locks.acquire('', 'owner', callback),
        () => locks.acquire('a', 'owner', callback),
        () => locks.getAcquiredLock('', callback),
        () => locks.releaseLock('a', '', callback),
        () => locks.extendLock('a', 'id', 0, callback),
        () => lock.extend(0, callback),
      ]) {
        threw.push(thrownBy(call))
      }
    }

    return threw
  },
  ONE_CLIENT,
)

differs(
  'a non-function callback throws a TypeError synchronously',
  async ({ locks, redis }) => {
    const lock = await callAsync(locks.acquire, 'a')
    for (const callback of [null, 5, 'callback', {}, true]) {
      for (const call of [
        () => locks.acquire('b', 'owner', callback),
        () => locks.getAcquiredLock('b', callback),
        () => locks.releaseLock('a', lock.id, callback),
        () => locks.extendLock('a', lock.id, 1000, callback),
        () => lock.release(callback),
        () => lock.extend(1000, callback),
      ]) {
        assert.equal(thrownBy(call), 'TypeError: callback is not a function')
      }
    }

    await callAsync(locks.getAcquiredLock, 'a')
    assert.deepEqual(await redis.lockKeys(), ['lock:a'])
  },
  ONE_CLIENT,
)

each(
  'lock.extend(callback) is a TypeError',
  async ({ locks }) => {
    const lock = await callAsync(locks.acquire, 'a')
    const callback = () => assert.fail('called')

    assert.equal(
      thrownBy(() => lock.extend(callback)),
      'TypeError: callback is not a function',
    )
    assert.equal(
      thrownBy(() => locks.extendLock('a', lock.id, callback)),
      'TypeError: callback is not a function',
    )
  },
  ONE_CLIENT,
)

each(
  'distLock() throws a TypeError without a client',
  async ({ distLock }) => {
    for (const nothing of [undefined, null, 7, true, {}, []]) {
      assert.throws(() => distLock(nothing), TypeError)
    }
    assert.throws(() => distLock(), TypeError)
  },
  ONE_CLIENT,
)

function thrownBy(call) {
  try {
    call()
  } catch (error) {
    return normalize(error)
  }
}
