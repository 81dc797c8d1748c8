'use strict'

// Commands that the application sends on its client at run time: select(), auth() and quit().

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { test } = require('node:test')
const { toSource } = require('../../lib/config/source.js')
const { clientKinds } = require('../support/clients.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const ADA = 'on >secret ~* &* +@all'

const redis = sharedRedis({ users: { default: 'on nopass ~* &* +@all', ada: ADA } })

for (const kind of clientKinds) {
  const { name } = kind
  const open = (t, settings) => kind.open(t, { host: '127.0.0.1', port: redis.port, ...settings })

  if (kind.has('keeps select')) {
    test(`${name}: a select() before the source is created is tracked`, async (t) => {
      const client = open(t)
      await kind.ready(client)
      await kind.select(client, 5)

      assert.equal(toSource(client).settings().db, 5)
    })
  }

  test(`${name}: a select() in the same tick is tracked while it is in flight`, async (t) => {
    const client = open(t)
    const source = toSource(client)
    await kind.ready(client)

    const selected = kind.select(client, 5)
    assert.equal(source.settings().db, 5)
    await selected

    assert.equal(source.settings().db, 5)
  })

  if (!kind.has('lazy')) {
    test(`${name}: a select() in the same tick is tracked before the client connects`, async (t) => {
      const client = open(t)
      const selected = kind.select(client, 5)
      const source = toSource(client)

      assert.equal(source.settings().db, 5)
      await selected

      assert.equal(source.settings().db, 5)
    })
  }

  test(`${name}: a select() after the first use is tracked`, async (t) => {
    const client = open(t)
    const source = toSource(client)
    await kind.ready(client)
    const first = source.settings()
    assert.equal(first.db, 0)

    await kind.select(client, 5)
    const second = source.settings()
    await kind.select(client, 0)

    assert.equal(second.db, 5)
    assert.equal(source.settings().db, 0)
    assert.equal(first.db, 0)
  })

  test(`${name}: the second of two select() calls in one tick wins`, async (t) => {
    const client = open(t)
    const source = toSource(client)
    await kind.ready(client)

    const both = [kind.select(client, 5), kind.select(client, 6)]
    assert.equal(source.settings().db, 6)
    await Promise.all(both)

    assert.equal(source.settings().db, 6)
  })

  test(`${name}: a failed select() is ignored`, async (t) => {
    const client = open(t)
    const source = toSource(client)
    await kind.ready(client)
    await kind.select(client, 5)

    await assert.rejects(kind.select(client, 5000))

    assert.equal(source.settings().db, 5)
  })

  test(`${name}: a select() with an invalid database is ignored, even while it is in flight`, async (t) => {
    const client = open(t)
    client.on('error', () => {})
    const source = toSource(client)
    await kind.ready(client)
    await kind.select(client, 3)

    for (const wrong of ['x', NaN, '', '5 ', -1]) {
      const reply = kind.select(client, wrong).catch(() => {})
      assert.equal(source.settings().db, 3, `select(${wrong})`)
      await reply
    }
  })

  test(`${name}: a select() among many commands is tracked`, async (t) => {
    const client = open(t)
    const source = toSource(client)
    await kind.ready(client)

    const replies = []
    for (let i = 0; i < 100; i++) {
      replies.push(kind.command(client, 'ping'))
      if (i === 50) replies.push(kind.select(client, 7))
      assert.equal(source.settings().db, i < 50 ? 0 : 7)
    }
    await Promise.all(replies)

    assert.equal(source.settings().db, 7)
  })

  test(`${name}: auth() is tracked, and settings() returns a new object`, async (t) => {
    const client = open(t)
    const source = toSource(client)
    await kind.ready(client)
    const first = source.settings()

    const reply = kind.has('username')
      ? kind.auth(client, 'secret', 'ada')
      : kind.auth(client, 'secret').catch(() => {}) // The default user has no password.
    const second = source.settings()
    await reply

    assert.equal(second.password, 'secret')
    if (kind.has('username')) {
      assert.equal(second.username, 'ada')
      assert.equal(source.settings(), second)
    }
    assert.equal(first.password, undefined)
  })

  if (!kind.has('lazy')) {
    test(`${name}: an auth() in the same tick is tracked before the client connects`, async (t) => {
      const own = await startRedis(t, { password: 'secret' })
      const client = open(t, { port: own.port })
      client.on('error', () => {})
      const reply = kind.auth(client, 'secret').catch(() => {})
      const source = toSource(client)
      assert.equal(source.settings().password, 'secret')

      // If the server requires a password, ioredis drops the command and reconnects.
      await reply

      assert.equal(source.settings().password, 'secret')
    })
  }

  if (!kind.has('keeps auth')) {
    test(`${name}: a failed auth() is ignored`, async (t) => {
      const client = open(t)
      const source = toSource(client)
      await kind.ready(client)
      const before = source.settings()

      const reply = assert.rejects(kind.auth(client, 'wrong'))
      assert.equal(source.settings().password, 'wrong')
      await reply

      assert.deepEqual({ ...source.settings() }, { ...before })
    })
  } else {
    test(`${name}: an auth() before the source is created is tracked`, async (t) => {
      const client = open(t)
      await kind.ready(client)
      await kind.auth(client, 'secret', kind.has('username') ? 'ada' : undefined).catch(() => {})

      assert.equal(toSource(client).settings().password, 'secret')
    })
  }

  if (kind.has('username')) {
    test(`${name}: the user that the application sets on each connect is kept during a reconnect`, async (t) => {
      const proxy = await startProxy(t, redis)
      const client = kind.open(t, { host: proxy.host, port: proxy.port })
      client.on('error', () => {})
      const source = toSource(client)
      let attempts = 0
      client.on('reconnecting', () => attempts++)
      client.on('ready', () => kind.auth(client, 'secret', 'ada'))
      await kind.ready(client)
      await kind.command(client, 'ping')

      proxy.refuse()
      proxy.hangUp()
      await eventually(() => attempts > 1, 'a reconnect fails')
      assert.equal(source.settings().username, 'ada')

      const again = new Promise((resolve) => client.once('ready', resolve))
      await proxy.accept()
      await again
      await kind.command(client, 'ping')
      assert.equal(source.settings().username, 'ada')
    })
  }

  // ioredis 6 sends HELLO first, which Redis rejects without a password.
  if (/^io(redis-[345]|valkey)/.test(name)) {
    test(`${name}: an auth() on 'connect' is tracked`, async (t) => {
      const own = await startRedis(t, { password: 'secret' })
      const client = open(t, { port: own.port, enableReadyCheck: false })
      const source = toSource(client)
      client.on('connect', () => client.auth('secret'))
      await kind.ready(client)

      assert.equal(String(await client.ping()), 'PONG')

      assert.equal(source.settings().password, 'secret')
    })
  }

  test(`${name}: the database is kept during a reconnect`, async (t) => {
    const own = await startRedis(t)
    const client = kind.open(t, { host: '127.0.0.1', port: own.port })
    const source = toSource(client)
    await kind.ready(client)
    await kind.select(client, 5)

    const again = new Promise((resolve) => client.once('ready', resolve))
    await own.restart()
    assert.equal(source.settings().db, 5)
    assert.equal(source.closed(), false)
    await again
    // This reply follows that of the select() with which the client restores its database.
    await kind.command(client, 'ping')

    assert.equal(source.settings().db, 5)
    assert.equal(source.closed(), false)
  })

  test(`${name}: a select() during a reconnect is tracked`, async (t) => {
    const proxy = await startProxy(t, redis)
    const client = kind.open(t, { host: proxy.host, port: proxy.port })
    const source = toSource(client)
    await kind.ready(client)
    await kind.select(client, 5)
    let attempts = 0
    client.on('reconnecting', () => attempts++)

    proxy.refuse()
    proxy.hangUp()
    await eventually(() => attempts > 1, 'a reconnect fails')
    kind.select(client, 0).catch(() => {})
    assert.equal(source.settings().db, 0)

    proxy.mode = 'blackhole'
    const connected = once(proxy, 'request')
    await proxy.accept()
    await connected
    kind.select(client, 6).catch(() => {})
    assert.equal(source.settings().db, 6)
  })

  for (const [method, close] of Object.entries(kind.closers)) {
    test(`${name}: ${method}() closes the source immediately and permanently`, async (t) => {
      const client = open(t)
      const source = toSource(client)
      await kind.ready(client)
      assert.equal(source.closed(), false)

      close(client)
      assert.equal(source.closed(), true)
      await allClientsDisconnected()

      assert.equal(source.closed(), true)
    })

    // A closed client that connects lazily is indistinguishable from one that has never connected.
    if (!kind.has('lazy')) {
      test(`${name}: a source created after ${method}() is closed`, async (t) => {
        const client = open(t)
        await kind.ready(client)

        close(client)

        assert.equal(toSource(client).closed(), true)
      })
    }
  }
}

/** Waits until the only remaining connection is the one that sends CLIENT LIST. */
async function allClientsDisconnected() {
  while ((await redis.command('CLIENT', 'LIST')).trim().includes('\n'));
}
