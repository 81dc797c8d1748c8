'use strict'

// Clients behind a Proxy or in a wrapper: locks use the real client's server, or the source is rejected.

const assert = require('node:assert/strict')
const { EventEmitter } = require('node:events')
const { test } = require('node:test')
const IORedis = require('ioredis-5')
const { createCluster } = require('redis-6')
const distLock = require('../..')
const { toSource } = require('../../lib/config/source.js')
const { clientKinds } = require('../support/clients.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis({ password: 'pw' })

/** Returns a Proxy that creates the client on first use and forwards everything to it. */
function lazily(target, make, bind = (value, client) => value.bind(client)) {
  let client
  return new Proxy(target, {
    get(_, name) {
      client ??= make()
      const value = client[name]
      return typeof value === 'function' ? bind(value, client) : value
    },
  })
}

/** Returns the client's settings, or 'refused' if the source is rejected with a TypeError. */
function settingsOrRefusal(input) {
  try {
    const { host, port, db } = toSource(input).settings()
    return { host, port, db }
  } catch (error) {
    assert.ok(error instanceof TypeError, error.stack)
    assert.match(error.message, /`source`.*client.*; /)
    return 'refused'
  }
}

for (const kind of clientKinds) {
  test(`${kind.name}: a lazily created client locks on its own server and database`, async (t) => {
    const lazy = lazily({}, () => kind.open(t, { port: redis.port, password: 'pw', db: 3 }))

    const lock = await distLock(lazy).acquire(`lazy:${kind.name}`)

    const direct = kind.open(t, { port: redis.port, password: 'pw' })
    await kind.ready(direct)
    if (kind.has('db')) await kind.select(direct, 3)
    assert.equal(await kind.command(direct, 'EXISTS', `lock:lazy:${kind.name}`), 1)
    assert.equal(await lock.release(), true)
  })

  test(`${kind.name}: a wrapped client resolves to the real client's settings or is rejected`, (t) => {
    const client = kind.open(t, { port: redis.port, password: 'pw', db: 3 })
    const itself = settingsOrRefusal(client)
    assert.equal(itself.port, redis.port)

    const wrappers = {
      'a function': lazily(
        () => {},
        () => client,
      ),
      'a Proxy that does not bind': lazily(
        {},
        () => client,
        (value) => value,
      ),
      'a Proxy with every property': new Proxy(
        lazily({}, () => client),
        { has: () => true },
      ),
      'a transparent Proxy': new Proxy(client, {}),
      'an inheriting object': Object.create(client),
    }
    for (const [what, input] of Object.entries(wrappers)) {
      const seen = settingsOrRefusal(input)
      if (seen !== 'refused') assert.deepEqual(seen, itself, what)
    }
    for (const wrapper of [
      { client },
      { host: 'h', redis: client },
      { default: lazily({}, () => client) },
    ]) {
      assert.throws(() => toSource(wrapper), /; .*client.*`(client|redis|default)`/)
    }
  })
}

test('a Cluster client behind a Proxy resolves to its own nodes', (t) => {
  const ioredis = new IORedis.Cluster([{ host: 'one', port: 7000 }], { lazyConnect: true })
  t.after(() => ioredis.disconnect())
  const redis = createCluster({ rootNodes: [{ url: 'redis://one:7000' }] })

  for (const client of [ioredis, redis]) {
    const { cluster } = toSource(lazily({}, () => client)).settings()
    assert.deepEqual(cluster.addresses, [{ host: 'one', port: 7000 }])
  }
})

/** Like ioredis-mock: it has commands, options and events, but no connection. */
class Mock extends EventEmitter {
  options = { host: 'h', port: 1 }
  host = 'h'
  eval() {}
  quit() {}
}

/** Exposes its client's address, but not its database. */
class Wrapper {
  host = 'h'
  connect() {}
}

const revoked = Proxy.revocable({}, {})
revoked.revoke()

const UNSUPPORTED = /; .*\bwrapped\b/

for (const [what, input, reason] of [
  ['a mock', new Mock(), UNSUPPORTED],
  ['a wrapper with a host', new Wrapper(), UNSUPPORTED],
  ['a Proxy with a method for every name', new Proxy({}, { get: () => () => {} }), UNSUPPORTED],
  ['a revoked Proxy', revoked.proxy, /; .*Proxy/],
  ['a service that gives the client', { getClient() {} }, UNSUPPORTED],
]) {
  test(`${what} is rejected`, () => {
    assert.throws(() => distLock(input), { name: 'TypeError', message: reason })
    assert.throws(() => distLock(['redis://h', input]), /^TypeError: .*`source\[1\]`/)
  })
}
