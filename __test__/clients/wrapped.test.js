'use strict'

// Clients behind a Proxy, in a wrapper or otherwise not quite themselves: the lock goes where they are, or nowhere.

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

/** Makes the client at its first use, and passes everything on to it. */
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

/** Either the settings of the client, or a TypeError. */
function settingsOrRefusal(input) {
  try {
    const { host, port, db } = toSource(input).settings()
    return { host, port, db }
  } catch (error) {
    assert.ok(error instanceof TypeError, error.stack)
    assert.match(error.message, /^Expected `source` to be a client of redis, .*; got /)
    return 'refused'
  }
}

for (const kind of clientKinds) {
  test(`${kind.name}: a client that is made at its first use has its locks where it is`, async (t) => {
    const lazy = lazily({}, () => kind.open(t, { port: redis.port, password: 'pw', db: 3 }))

    const lock = await distLock(lazy).acquire(`lazy:${kind.name}`)

    const direct = kind.open(t, { port: redis.port, password: 'pw' })
    await kind.ready(direct)
    if (kind.has('db')) await kind.select(direct, 3)
    assert.equal(await kind.command(direct, 'EXISTS', `lock:lazy:${kind.name}`), 1)
    assert.equal(await lock.release(), true)
  })

  test(`${kind.name}: a disguised client is read as what it is, or refused`, (t) => {
    const client = kind.open(t, { port: redis.port, password: 'pw', db: 3 })
    const itself = settingsOrRefusal(client)
    assert.equal(itself.port, redis.port)

    const disguises = {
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
      'an heir': Object.create(client),
    }
    for (const [what, input] of Object.entries(disguises)) {
      const seen = settingsOrRefusal(input)
      if (seen !== 'refused') assert.deepEqual(seen, itself, what)
    }
    for (const wrapper of [
      { client },
      { host: 'h', redis: client },
      { default: lazily({}, () => client) },
    ]) {
      assert.throws(() => toSource(wrapper), /got an object with a client in it: pass its `\w+`$/)
    }
  })
}

test('a Cluster client behind a Proxy is read as what it is', (t) => {
  const ioredis = new IORedis.Cluster([{ host: 'one', port: 7000 }], { lazyConnect: true })
  t.after(() => ioredis.disconnect())
  const redis = createCluster({ rootNodes: [{ url: 'redis://one:7000' }] })

  for (const client of [ioredis, redis]) {
    const { cluster } = toSource(lazily({}, () => client)).settings()
    assert.deepEqual(cluster.addresses, [{ host: 'one', port: 7000 }])
  }
})

/** As ioredis-mock: commands, options and events, but no connection. */
class Mock extends EventEmitter {
  options = { host: 'h', port: 1 }
  host = 'h'
  eval() {}
  quit() {}
}

/** Has the address of its client, but not its database. */
class Wrapper {
  host = 'h'
  connect() {}
}

const revoked = Proxy.revocable({}, {})
revoked.revoke()

for (const [what, input, reason] of [
  ['a mock', new Mock(), /; got a client of another kind, /],
  [
    'a wrapper with a host',
    new Wrapper(),
    /; got a client of another kind, or one that is wrapped/,
  ],
  [
    'a Proxy with a method for every name',
    new Proxy({}, { get: () => () => {} }),
    /; got a client of another kind, /,
  ],
  [
    'a revoked Proxy',
    revoked.proxy,
    /; got a Proxy whose properties cannot be read: pass what is behind it$/,
  ],
  [
    'a service that gives the client',
    { getClient() {} },
    /; got a client of another kind, or one that is wrapped: /,
  ],
]) {
  test(`${what} is refused`, () => {
    assert.throws(() => distLock(input), { name: 'TypeError', message: reason })
    assert.throws(() => distLock(['redis://h', input]), /^TypeError: Expected `source\[1\]` to be /)
  })
}
