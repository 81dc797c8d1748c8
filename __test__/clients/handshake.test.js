'use strict'

// The commands in ioredis's own handshake must not be mistaken for commands from the application.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { test } = require('node:test')
const { toSource } = require('../../lib/config/source.js')
const { clientKinds } = require('../support/clients.js')
const { compareSession } = require('../support/compare-session.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')

/** ACL rules for a user that accepts any password. */
const ALLOW_ALL = 'on nopass ~* &* +@all'

const redis = sharedRedis({ users: { default: ALLOW_ALL, ada: ALLOW_ALL, eve: ALLOW_ALL } })
const withPassword = sharedRedis({ password: 'old' })

/** Like `once`, but does not reject on 'error', which a client may emit when it loses its connection. */
const next = (client, event) => new Promise((resolve) => client.once(event, resolve))

for (const kind of clientKinds.filter(({ name }) => name.startsWith('io'))) {
  const { name } = kind
  const open = (t, { port }, options) =>
    kind.open(t, { host: '127.0.0.1', port, db: 2, retryStrategy: () => 1, ...options })

  test(`${name}: an interrupted handshake does not affect the settings`, async (t) => {
    const proxy = await startProxy(t, withPassword)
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

  test(`${name}: a select() that was lost with its connection does not mask a later one`, async (t) => {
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

  test(`${name}: during a handshake, the database is the one that the client will restore`, async (t) => {
    const client = open(t, redis)
    const source = toSource(client)
    await kind.ready(client)
    await client.select(5)

    client.stream.destroy()
    await next(client, 'connect')

    assert.equal(source.settings().db, 5)
    await next(client, 'ready')
    // This reply follows that of the select() with which the client restores its database.
    await client.ping()
  })

  test(`${name}: an auth() that the application sends on each connect survives an interrupted connection`, async (t) => {
    const proxy = await startProxy(t, withPassword)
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

  test(`${name}: auth() back to the user in the client's options is tracked`, async (t) => {
    const client = open(t, redis, { username: 'ada', password: 'secret' })
    toSource(client)
    await kind.ready(client)

    await client.auth('eve', 'another')
    await client.auth('ada', 'secret')

    const { theirs, ours } = await compareSession(client, kind)
    assert.deepEqual([ours, ours.user], [theirs, 'ada'])
  })
}
