'use strict'

// What ioredis says by itself when it connects is not what the program has told it.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { test } = require('node:test')
const { toSource } = require('../../lib/config/source.js')
const { clientKinds } = require('../support/clients.js')
const { compareSession } = require('../support/compare-session.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')

/** Such a user may send any password. */
const EVERYTHING = 'on nopass ~* &* +@all'

const redis = sharedRedis({ users: { default: EVERYTHING, ada: EVERYTHING, eve: EVERYTHING } })
const guarded = sharedRedis({ password: 'old' })

/** `once` rejects at an error, of which a client that loses its connection may tell. */
const next = (client, event) => new Promise((resolve) => client.once(event, resolve))

for (const kind of clientKinds.filter(({ name }) => name.startsWith('io'))) {
  const { name } = kind
  const open = (t, { port }, options) =>
    kind.open(t, { host: '127.0.0.1', port, db: 2, retryStrategy: () => 1, ...options })

  test(`${name}: a handshake that is cut does not count`, async (t) => {
    const proxy = await startProxy(t, guarded)
    proxy.mode = 'blackhole'
    const client = open(t, proxy, { password: 'old' })
    const source = toSource(client)
    await once(proxy, 'request')
    proxy.mode = 'pass'
    proxy.hangUp()
    await next(client, 'ready')

    await client.select(5)
    client.options.password = 'new'

    const { db, password } = source.settings()
    assert.deepEqual({ db, password }, { db: 5, password: 'new' })
  })

  test(`${name}: a select() that is lost with its connection does not count for ever`, async (t) => {
    const proxy = await startProxy(t, redis)
    const client = open(t, proxy, { autoResendUnfulfilledCommands: false })
    const source = toSource(client)
    await kind.ready(client)
    proxy.mode = 'blackhole'
    client.select(4).catch(() => {})
    await once(proxy, 'request')
    proxy.mode = 'pass'
    proxy.hangUp()
    await next(client, 'ready')

    await client.select(5)

    assert.equal(source.settings().db, 5)
  })

  test(`${name}: during a handshake, its database is the one to which it will go back`, async (t) => {
    const client = open(t, redis)
    const source = toSource(client)
    await kind.ready(client)
    await client.select(5)

    client.stream.destroy()
    await next(client, 'connect')

    assert.equal(source.settings().db, 5)
    await next(client, 'ready')
  })

  test(`${name}: a login that the program makes at each connection outlasts one that is cut`, async (t) => {
    const proxy = await startProxy(t, guarded)
    const client = open(t, proxy, { db: 0, enableReadyCheck: false, protocol: 2 })
    const source = toSource(client)
    client.on('connect', () => client.auth('old').catch(() => {}))
    await kind.ready(client)
    proxy.mode = 'blackhole'
    proxy.hangUp()
    await next(client, 'connect')
    await once(proxy, 'request')

    proxy.hangUp()
    await next(client, 'reconnecting')

    assert.equal(source.settings().password, 'old')
  })

  if (!kind.has('username')) continue

  test(`${name}: auth() back to the user of its options is followed`, async (t) => {
    const client = open(t, redis, { username: 'ada', password: 'secret' })
    toSource(client)
    await kind.ready(client)

    await client.auth('eve', 'another')
    await client.auth('ada', 'secret')

    const { theirs, ours } = await compareSession(client, kind)
    assert.deepEqual([ours, ours.user], [theirs, 'ada'])
  })
}
