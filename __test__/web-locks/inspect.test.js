'use strict'

// What `console.log` shows of a lock.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { format, inspect } = require('node:util')
const distLock = require('../..')

let count = 0
const open = () => distLock(`memory:inspect-${++count}`)

function assertShows(lock, name, state) {
  const text = format(lock)
  for (const part of [`'${name}'`, `state: '${state}'`, `fencingToken: ${lock.fencingToken}`]) {
    assert.ok(text.includes(part), `${part} is missing from ${text}`)
  }
}

for (const name of ['a', ['a', 'b']]) {
  const what = Array.isArray(name) ? 'a list' : 'one name'

  test(`the lock of a request for ${what} shows name, current state and token`, async () => {
    const lock = await open().request(name, (lock) => {
      assertShows(lock, 'a', 'held')
      return lock
    })
    assertShows(lock, 'a', 'released')
  })

  test(`the lock of an acquire for ${what} shows name, current state and token`, async () => {
    const lock = await open().acquire(name)
    assertShows(lock, 'a', 'held')
    await lock.release()
    assertShows(lock, 'a', 'released')
  })
}

test('the lock of lead shows name, state and token', async () => {
  await open().lead('a', (lock) => assertShows(lock, 'a', 'held'))
})

test('the lock of acquire still shows its data properties', async () => {
  const lock = await open().acquire('a', 'web-1')
  for (const part of ['lock:a', 'web-1', lock.id]) assert.ok(format(lock).includes(part), part)
})

const cloneOf = (lock) => Object.assign(Object.create(Object.getPrototypeOf(lock)), lock)

const COPIES = {
  'a clone': cloneOf,
  'a deep clone': (lock) => Object.assign(cloneOf(lock), { locks: lock.locks?.map(cloneOf) }),
  'an inheriting object': (lock) => Object.create(lock),
  'a Proxy': (lock) => new Proxy(lock, {}),
}

for (const [shape, copyOf] of Object.entries(COPIES)) {
  test(`${shape} of any lock can be logged, also in a cycle, and shows no state`, async () => {
    const locks = open()
    const check = (lock) => {
      const copy = copyOf(lock)
      copy.job = { name: 'report', lock: copy }
      const text = inspect(copy, { depth: null })
      assert.match(text, /'report',\s+lock: \[Circular/)
      if (!lock.locks) assert.doesNotMatch(text, /state/)
    }

    check(await locks.acquire('a'))
    check(await locks.getAcquiredLock('a'))
    check(await locks.acquire(['b', 'c']))
    await locks.request('d', check)
    await locks.request(['d', 'e'], check)
    await locks.lead('d', check)
  })
}

test('printing adds no enumerable property', async () => {
  const locks = open()
  const keysOf = (lock) => (format(lock), Reflect.ownKeys({ ...lock }))
  assert.deepEqual(await locks.request('a', keysOf), [])
  assert.deepEqual(keysOf(await locks.acquire('a')), [
    'key',
    'id',
    'owner',
    'release',
    'extend',
    'acquiredOnAttempt',
    'acquireDelay',
  ])
})
