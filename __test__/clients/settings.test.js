'use strict'

// Reading a client's settings without any connection.

const assert = require('node:assert/strict')
const { test, before } = require('node:test')
const { toSource } = require('../../lib/config/source.js')
const { allClientKinds } = require('../support/clients.js')
const { freePort } = require('../support/redis.js')

let port
before(async () => {
  port = await freePort() // Nothing listens on this port.
})

/** The settings as a plain object, to compare. */
const settingsOf = (client) => ({ ...toSource(client).settings() })

for (const kind of allClientKinds) {
  const { name } = kind

  test(`${name}: the address is read before the client connects`, (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port })

    assert.deepEqual(settingsOf(client), { host: '127.0.0.1', port, db: 0 })
    assert.equal(toSource(client).prefix(), '')
    assert.equal(toSource(client).closed(), false)
  })

  test(`${name}: an IPv6 address is read`, (t) => {
    const client = kind.open(t, { host: '::1', port, family: 6 })

    assert.deepEqual(settingsOf(client), { host: '::1', port, db: 0 })
  })

  if (kind.has('family')) {
    test(`${name}: the address family of a host name is read`, (t) => {
      const client = kind.open(t, { host: 'localhost', port, family: 6 })

      assert.deepEqual(settingsOf(client), { host: 'localhost', port, family: 6, db: 0 })
    })
  }

  test(`${name}: a unix socket is read`, (t) => {
    const client = kind.open(t, { path: '/nowhere/redis.sock' })

    assert.deepEqual(settingsOf(client), { path: '/nowhere/redis.sock', db: 0 })
  })

  test(`${name}: a password is read but never printed`, (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port, password: 'opensesame' })
    const source = toSource(client)

    assert.equal(source.settings().password, 'opensesame')
    assert.doesNotMatch(allRepresentations(source), /opensesame/)
  })

  if (kind.has('username')) {
    test(`${name}: an ACL user is read`, (t) => {
      const client = kind.open(t, { host: '127.0.0.1', port, username: 'ada', password: 'pw' })

      const { username, password } = toSource(client).settings()
      assert.deepEqual({ username, password }, { username: 'ada', password: 'pw' })
    })
  }

  if (!kind.has('username') && kind.has('url')) {
    test(`${name}: an ACL user is ignored, as the client ignores it`, (t) => {
      const client = kind.open(t, { host: '127.0.0.1', port, username: 'ada', password: 'pw' })

      assert.equal(toSource(client).settings().username, undefined)
    })
  }

  if (kind.has('db')) {
    test(`${name}: the database option is read`, (t) => {
      const client = kind.open(t, { host: '127.0.0.1', port, db: 3 })

      assert.deepEqual(settingsOf(client), { host: '127.0.0.1', port, db: 3 })
    })
  }

  if (kind.has('db') && !kind.has('lazy')) {
    test(`${name}: a non-numeric database means 0, as it does for the client`, (t) => {
      const client = kind.open(t, { host: '127.0.0.1', port, db: NaN })

      assert.equal(settingsOf(client).db, 0)
    })
  }

  if (kind.has('url')) {
    test(`${name}: a URL is read as the client reads it`, (t) => {
      const client = kind.open(t, { url: `redis://ada:p%40ss@127.0.0.1:${port}/4` })

      assert.deepEqual(settingsOf(client), {
        host: '127.0.0.1',
        port,
        db: kind.has('db') ? 4 : 0, // node_redis 1.0 ignores the database in a URL.
        ...(kind.has('username in URL') && { username: 'ada' }), // Some clients ignore the username.
        password: 'p@ss',
      })
    })
  }

  test(`${name}: the key prefix is read if the client supports one`, (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port, prefix: 'app:' })

    assert.equal(toSource(client).prefix(), kind.has('prefix') ? 'app:' : '')
  })

  test(`${name}: unchanged settings are returned as the same object`, (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port, db: 1, password: 'pw' })
    const source = toSource(client)

    assert.equal(source.settings(), source.settings())
    assert.ok(Object.isFrozen(source.settings()))
  })

  test(`${name}: all managers of a client share a source and at most one error listener`, (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port })
    const listeners = client.listenerCount('error')

    const sources = new Set(Array.from({ length: 100 }, () => toSource(client)))

    assert.equal(sources.size, 1)
    // redis 4 and newer hang instead of failing to connect once there is an error listener.
    assert.equal(client.listenerCount('error'), listeners + (kind.has('lazy') ? 0 : 1))
    client.emit('error', new Error('nothing is thrown'))
  })
}

for (const kind of allClientKinds.filter(({ name }) => /redis-(client-)?[56]/.test(name))) {
  if (/ioredis/.test(kind.name)) continue

  test(`${kind.name}: a credentials provider is called for each connection`, async (t) => {
    let calls = 0
    const credentialsProvider = {
      type: 'async-credentials-provider',
      credentials: async () => ({ username: 'ada', password: `token ${++calls}` }),
    }
    const client = kind.open(t, { host: '127.0.0.1', port, credentialsProvider })
    const { credentials, ...rest } = toSource(client).settings()

    assert.deepEqual(rest, { host: '127.0.0.1', port, db: 0 })
    assert.deepEqual(await credentials(), { username: 'ada', password: 'token 1' })
    assert.deepEqual(await credentials(), { username: 'ada', password: 'token 2' })
    assert.equal(toSource(client).settings().credentials, credentials)
  })

  test(`${kind.name}: a streaming provider supplies its current credentials`, async (t) => {
    let subscribed = 0
    const credentialsProvider = {
      type: 'streaming-credentials-provider',
      subscribe: async () => {
        subscribed++
        return [{ username: 'ada', password: 'token' }, { dispose: () => subscribed-- }]
      },
      onReAuthenticationError: assert.ifError,
    }
    const client = kind.open(t, { host: '127.0.0.1', port, credentialsProvider })

    const current = await toSource(client).settings().credentials()

    assert.deepEqual(current, { username: 'ada', password: 'token' })
    assert.equal(subscribed, 0)
  })

  test(`${kind.name}: an object that inherits from a client shares its source`, (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port })

    assert.equal(toSource(client.withTypeMapping({})), toSource(client))
  })
}

for (const kind of allClientKinds.filter(({ name }) => name.startsWith('io'))) {
  test(`${kind.name}: a client that connects lazily is open`, (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port, lazyConnect: true, db: 2 })

    assert.equal(toSource(client).settings().db, 2)
    assert.equal(toSource(client).closed(), false)
    assert.equal(client.status, 'wait')
  })

  test(`${kind.name}: a password that is replaced in the options is tracked`, (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port, password: 'old token' })
    const source = toSource(client)
    const before = source.settings()

    client.options.password = 'new token'

    assert.equal(source.settings().password, 'new token')
    assert.notEqual(source.settings(), before)
  })
}

function allRepresentations(source) {
  const { inspect, format } = require('node:util')
  const settings = source.settings()
  return [
    inspect(source, { depth: 9, showHidden: true }),
    inspect(settings, { depth: 9 }),
    format('%o %O %j %s', settings, settings, settings, settings),
    JSON.stringify({ settings }),
    String(settings),
  ].join('\n')
}
