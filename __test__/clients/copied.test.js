'use strict'

// Copies of a client. One whose methods are bound to the client counts as that client, except with
// node-redis 4. Any other keeps its own settings.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const Bluebird = require('bluebird')
const distLock = require('../..')
const { toSource } = require('../../lib/config/source.js')
const { clientKinds } = require('../support/clients.js')
const { managerFor } = require('../support/manager.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()

/** Copies all fields and passes each method through `change`. By default, that binds it, as co-redis does. */
function copyOf(client, change = (method) => method.bind(client)) {
  const copy = {}
  for (let from = client; from !== Object.prototype; from = Object.getPrototypeOf(from)) {
    for (const name of Object.getOwnPropertyNames(from)) {
      // This getter of node-redis 4 throws outside its legacy mode.
      if (name === 'v4') continue
      const value = client[name]
      copy[name] = typeof value === 'function' && name !== 'constructor' ? change(value) : value
    }
  }
  return copy
}

const cloneOf = (client) => Object.assign(Object.create(Object.getPrototypeOf(client)), client)

const kindOf = (name) => clientKinds.find((kind) => kind.name === name)

async function open(t, name, settings) {
  const kind = kindOf(name)
  const client = kind.open(t, { port: redis.port, ...settings })
  await kind.ready(client)
  return client
}

for (const kind of clientKinds.filter((kind) => !kind.has('lazy'))) {
  test(`${kind.name}: a bound copy locks in the selected database, and closes with its client`, async (t) => {
    const client = await open(t, kind.name)
    const copy = copyOf(client)
    const locks = managerFor(t, copy, { maxRetries: 0 })

    const selected = kind.select(copy, 2)
    const first = await locks.acquire(kind.name)
    await selected

    assert.equal(await locks.acquire(kind.name), false)
    assert.equal(await kind.command(client, 'HGET', first.key, 'id'), first.id)
    kind.closers.quit(copy)
    await assert.rejects(locks.acquire('closed'), { code: 'ERR_LOCK_CLOSED' })
  })

  test(`${kind.name}: a bound copy, and an object that inherits from one, share the client's source`, async (t) => {
    const client = await open(t, kind.name)

    for (const copy of [copyOf(client), Object.create(copyOf(client))]) {
      assert.ok(toSource(copy) === toSource(client))
    }
  })
}

const withProbe = (removeListener) => (client) => Object.assign(cloneOf(client), { removeListener })

const withBoundEvents = (client) => withProbe(client.removeListener.bind(client))(client)

for (const [name, shape, wrap] of [
  ['redis-4', 'a bound copy', copyOf],
  ['redis-3.1', 'a clone with only its events bound', withBoundEvents],
]) {
  test(`${name}: ${shape} follows its own select(), which its client would not show`, async (t) => {
    const copy = wrap(await open(t, name))
    const locks = managerFor(t, copy)

    await kindOf(name).select(copy, 2)
    const lock = await locks.acquire(shape)

    assert.equal((await managerFor(t, `${redis.url}/2`).getAcquiredLock(shape))?.id, lock.id)
  })
}

/** Copies that are not unwrapped. The test runner fails a test that leaves an unhandled rejection. */
const OTHER_COPIES = {
  'a promisified copy': (client) => copyOf(client, (method) => Bluebird.promisify(method)),
  'a clone whose removeListener rejects': withProbe(() => Promise.reject(new Error('refused'))),
  'a clone whose removeListener throws': withProbe(() => assert.fail('refused')),
  'a clone with another emitter': withProbe(() => process),
}

for (const [shape, wrap] of Object.entries(OTHER_COPIES)) {
  test(`${shape} locks with its own settings`, async (t) => {
    const client = await open(t, 'ioredis-5', { db: 3 })

    const lock = await managerFor(t, wrap(client)).acquire(shape)

    assert.equal(await client.hget(lock.key, 'id'), lock.id)
  })
}

test('a bound copy with its own options keeps its key prefix', async (t) => {
  const client = await open(t, 'ioredis-5')
  const copy = { ...copyOf(client), options: { ...client.options, keyPrefix: 'own:' } }

  const lock = await managerFor(t, copy).acquire('a')

  assert.equal(await client.hget('own:lock:a', 'id'), lock.id)
})

for (const [name, Kind] of Object.entries({ native: Promise, Bluebird })) {
  test(`a Proxy whose methods return ${name} promises is rejected, without an unhandled rejection`, async (t) => {
    const reject = () => Kind.reject(new Error('the circuit breaker is open'))
    const proxy = new Proxy(await open(t, 'ioredis-5'), {
      get: (client, name) => (typeof client[name] === 'function' ? reject : client[name]),
    })

    assert.throws(() => distLock(proxy), { name: 'TypeError', message: /; got a Proxy.*client/ })
    await new Promise((resolve) => setTimeout(resolve, 1))
  })
}
