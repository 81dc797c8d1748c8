'use strict'

// The settings track the client's database and user. The server's view of both sessions is the reference.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { describe, test } = require('node:test')
const { toSource } = require('../../lib/config/source.js')
const { clientKinds } = require('../support/clients.js')
const { compareSession } = require('../support/compare-session.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')

const ALL = '~* &* +@all'
const users = { default: `on nopass ${ALL}`, ada: `on >secret ${ALL}`, eve: `on nopass ${ALL}` }

const redis = sharedRedis({ users })

/** Sends commands as a pipeline or transaction, and waits until it succeeds or fails. */
async function sendBatch(client, commands, isTransaction) {
  const isOld = typeof client.send_command === 'function'
  if (isOld && !isTransaction && !client.batch) return undefined
  const ways = isTransaction ? ['multi'] : ['batch', 'pipeline', 'multi']
  const batch = client[ways.find((way) => typeof client[way] === 'function')]()
  for (const [name, ...args] of commands) {
    if (typeof batch[name] === 'function') batch[name](...args)
    else batch.addCommand([name, ...args])
  }
  const exec = isTransaction || !batch.execAsPipeline ? 'exec' : 'execAsPipeline'
  return isOld
    ? new Promise((resolve) => batch.exec(resolve))
    : batch[exec]().catch(() => 'it has failed')
}

const send = (client, kind, ...words) => kind.command(client, ...words).catch(() => 'refused')

/** Since 2.0, node_redis makes its own auth() of a raw AUTH, which takes the password first. */
const authenticate = (client, kind, password) =>
  send(client, kind, 'AUTH', ...(kind.name === 'redis-3.1' ? [password, 'ada'] : ['ada', password]))

/** The ways in which an application can change a client's database or user. */
const SCENARIOS = {
  'a raw SELECT': (client, kind) => send(client, kind, 'SELECT', '5'),
  'a raw select': (client, kind) => send(client, kind, 'select', '5'),
  'a raw SELECT that is refused': async (client, kind) => {
    await kind.select(client, 4)
    await send(client, kind, 'SELECT', '5000')
  },
  'a select() that is refused': async (client, kind) => {
    await kind.select(client, 4)
    await kind.select(client, 5000).catch(() => {})
  },
  'a raw AUTH': (client, kind) => authenticate(client, kind, 'secret'),
  'a raw AUTH that is refused': async (client, kind) => {
    await authenticate(client, kind, 'secret')
    await authenticate(client, kind, 'wrong')
  },
  'an auth() that is refused': async (client, kind) => {
    await authenticate(client, kind, 'secret')
    await kind.auth(client, 'wrong', 'ada').catch(() => {})
  },
  'a raw HELLO': (client, kind) => send(client, kind, 'HELLO', '2', 'AUTH', 'ada', 'secret'),
  'a transaction': (client) => sendBatch(client, [['select', 5], ['ping'], ['select', 6]], true),
  'a transaction in which one command fails': (client) =>
    sendBatch(
      client,
      [
        ['select', 5],
        ['select', 5000],
      ],
      true,
    ),
  'a transaction that is discarded': async (client, kind) => {
    await kind.select(client, 4)
    await send(client, kind, 'WATCH', 'watched')
    await redis.command('SET', 'watched', Math.random())
    await sendBatch(client, [['select', 5]], true)
  },
  'a manual transaction': async (client, kind) => {
    for (const words of [['MULTI'], ['PING'], ['SELECT', '5'], ['EXEC']]) {
      await send(client, kind, ...words)
    }
  },
  'a manual transaction that is discarded': async (client, kind) => {
    for (const words of [['MULTI'], ['SELECT', '5'], ['DISCARD']]) {
      await send(client, kind, ...words)
    }
  },
  'a pipeline': (client) => sendBatch(client, [['select', 5], ['ping']], false),
  'a pipeline in which one command fails': (client) =>
    sendBatch(
      client,
      [
        ['select', 5],
        ['get', 'a', 'b'],
      ],
      false,
    ),
}

// The `redis` package is built on @redis/client.
for (const kind of clientKinds) {
  // node_redis 2.8 does not support ACL users.
  const ways = Object.entries(SCENARIOS).filter(
    ([way]) => kind.name !== 'redis-2.8' || !/auth/i.test(way),
  )

  describe(`${kind.name}, until it reconnects:`, { concurrency: true }, () => {
    for (const [way, run] of ways) {
      test(`${way} is tracked`, async (t) => {
        const client = kind.open(t, { host: '127.0.0.1', port: redis.port })
        client.on('error', () => {})
        toSource(client)
        await kind.ready(client)

        await run(client, kind)

        const { theirs, ours, id } = await compareSession(client, kind)
        assert.deepEqual(ours, theirs)
        // Some clients remember a rejected command and then fail to reconnect.
        if (/refused|fails/.test(way)) return
        const again = new Promise((resolve) => client.once('ready', resolve))
        await redis.command('CLIENT', 'KILL', 'ID', id)
        await again
        const later = await compareSession(client, kind)
        assert.deepEqual(later.ours, later.theirs, 'once it has reconnected')
      })
    }
  })
}

for (const kind of clientKinds.filter(({ name }) => !/^redis-(client|0|1)/.test(name))) {
  test(`${kind.name}: a duplicate made after select() uses the duplicate's database`, async (t) => {
    const original = kind.open(t, { host: '127.0.0.1', port: redis.port, db: 3 })
    await kind.ready(original)
    toSource(original)
    await kind.select(original, 5)

    const duplicate = original.duplicate()
    t.after(() => kind.close(duplicate))
    duplicate.on('error', () => {})
    await kind.ready(duplicate)

    const { theirs, ours } = await compareSession(duplicate, kind)
    assert.deepEqual(ours, theirs)
  })
}

for (const kind of clientKinds.filter(({ name }) => /^redis-[456]/.test(name))) {
  test(`${kind.name}: commands after a rejected MULTI are not treated as part of a transaction`, async (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port })
    client.on('error', () => {})
    await kind.ready(client)
    const source = toSource(client)

    await assert.rejects(kind.command(client, 'MULTI', 'with a mistake'), /wrong number/)
    await send(client, kind, 'SELECT', '5')

    assert.equal(source.settings().db, 5)
  })

  test(`${kind.name}: a pipeline whose connection breaks changes nothing`, async (t) => {
    const proxy = await startProxy(t, redis)
    const client = kind.open(t, { host: proxy.host, port: proxy.port })
    await kind.ready(client)
    toSource(client)
    await kind.select(client, 4)
    proxy.mode = 'swallow replies'
    const requested = once(proxy, 'request')
    const again = new Promise((resolve) => client.once('ready', resolve))

    const failed = sendBatch(client, [['select', 5], ['ping']], false)
    await requested
    proxy.mode = 'pass'
    proxy.hangUp()

    assert.equal(await failed, 'it has failed')
    await again
    const { theirs, ours } = await compareSession(client, kind)
    assert.deepEqual([ours, ours.db], [theirs, 4])
  })
}

for (const kind of clientKinds.filter(({ name }) => /^redis-[56]/.test(name))) {
  test(`${kind.name}: reset() is tracked`, async (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port, db: 3 })
    toSource(client)
    await kind.ready(client)
    for (const db of [5, 0]) {
      await kind.select(client, db)
      await authenticate(client, kind, 'secret')

      await client.reset()

      const { theirs, ours } = await compareSession(client, kind)
      assert.deepEqual(ours, theirs)
    }
  })

  test(`${kind.name}: a select() immediately before or after reset() is tracked`, async (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port })
    toSource(client)
    await kind.ready(client)

    for (const calls of [
      () => [client.select(3), client.reset()],
      () => [client.reset(), client.select(2)],
    ]) {
      await Promise.all(calls())

      const { theirs, ours } = await compareSession(client, kind)
      assert.deepEqual(ours, theirs)
    }
  })

  test(`${kind.name}: a raw SELECT in a transaction survives a reconnect only if it does for the client`, async (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port, db: 1 })
    toSource(client)
    await kind.ready(client)
    await client.multi().addCommand(['SELECT', '3']).exec()
    const reconnected = new Promise((resolve) => client.once('ready', resolve))

    await redis.command('CLIENT', 'KILL', 'ID', await client.clientId())
    await reconnected

    const { theirs, ours } = await compareSession(client, kind)
    assert.deepEqual(ours, theirs)
  })

  test(`${kind.name}: a raw SELECT is forgotten when a client that gave up is connected again`, async (t) => {
    const socket = { host: '127.0.0.1', port: redis.port, reconnectStrategy: false }
    const client = require(kind.name).createClient({ socket, database: 1 })
    toSource(client.on('error', () => {}))
    await client.connect()
    t.after(() => client.destroy())
    await client.sendCommand(['SELECT', '5'])
    const hasFailed = once(client, 'error')
    await redis.command('CLIENT', 'KILL', 'ID', await client.clientId())
    await hasFailed

    await client.connect()

    const { theirs, ours } = await compareSession(client, kind)
    assert.deepEqual(ours, theirs)
  })

  test(`${kind.name}: during a reconnect, locks use the database that the client will select`, async (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port })
    const source = toSource(client.on('error', () => {}))
    await kind.ready(client)
    await client.multi().addCommand(['SELECT', '3']).exec()
    let db
    client.once('reconnecting', () => ({ db } = source.settings()))
    const reconnected = new Promise((resolve) => client.once('ready', resolve))

    await redis.command('CLIENT', 'KILL', 'ID', await client.clientId())
    await reconnected

    assert.equal(db, (await client.clientInfo()).db)
  })

  test(`${kind.name}: commands sent through legacy() are tracked`, async (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port })
    toSource(client)
    await kind.ready(client)

    await new Promise((resolve) => client.legacy().multi().sendCommand('SELECT', 5).exec(resolve))

    const { theirs, ours } = await compareSession(client, kind)
    assert.deepEqual(ours, theirs)
    assert.equal(ours.db, 5)
  })
}

// ioredis 3 does not recognise upper-case command names.
for (const kind of clientKinds.filter(({ name }) => /^io(redis-[4-6]|valkey)/.test(name))) {
  test(`${kind.name}: a raw SELECT is tracked before the client is ready`, async (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port })
    toSource(client)
    await once(client, 'connect')

    await Promise.all([send(client, kind, 'SELECT', '5'), kind.ready(client)])

    const { theirs, ours } = await compareSession(client, kind)
    assert.deepEqual([ours, ours.db], [theirs, 5])
  })
}

// ioredis 3 has no `commandTimeout`.
for (const kind of clientKinds.filter(({ name }) => /^io(redis-[4-6]|valkey)/.test(name))) {
  test(`${kind.name}: a select() that timed out is tracked, because Redis will still execute it`, async (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port, commandTimeout: 200 })
    await kind.ready(client)
    const source = toSource(client)

    await redis.pause()
    await assert.rejects(kind.select(client, 5), /timed out/).finally(() => redis.resume())

    assert.equal(source.settings().db, 5)
  })
}

test('redis-4: commands sent in legacy mode are tracked', async (t) => {
  const kind = clientKinds.find(({ name }) => name === 'redis-4')
  const client = kind.open(t, { host: '127.0.0.1', port: redis.port, legacyMode: true })
  toSource(client)
  await kind.ready(client)
  const legacyKind = { command: (client, ...words) => client.v4.sendCommand(words) }
  const ways = [
    (done) => client.select(5, done),
    (done) => client.sendCommand(['SELECT', '6'], done),
    (done) => client.multi().select(7).exec(done),
    (done) => client.v4.select(8).then(() => done()),
  ]

  for (const way of ways) {
    await new Promise(way)
    const { theirs, ours } = await compareSession(client, legacyKind)
    assert.deepEqual(ours, theirs)
  }
})

test('ioredis-4: a select() is tracked while it is buffered in an automatic pipeline', async (t) => {
  const kind = clientKinds.find(({ name }) => name === 'ioredis-4')
  const client = kind.open(t, { ...redis, enableAutoPipelining: true })
  await client.select(1)
  const source = toSource(client)

  const running = client.ping()
  await new Promise(setImmediate)
  const selecting = client.select(5)

  assert.equal(source.settings().db, 5)
  await Promise.all([running, selecting])
  assert.equal(source.settings().db, 5)
})

test('ioredis-4: each command in an automatic pipeline is inspected only once', async (t) => {
  const kind = clientKinds.find(({ name }) => name === 'ioredis-4')
  const client = kind.open(t, { ...redis, enableAutoPipelining: true })
  await kind.ready(client)
  const source = toSource(client)
  const running = client.ping()
  const [command] = client._autoPipelines.get('main')._queue
  let reads = 0
  Object.defineProperty(command, 'name', { get: () => (reads++, 'ping') })

  for (let call = 0; call < 5; call++) source.settings()

  assert.equal(reads, 1)
  await running
})

test('redis-4.0: transactions still work, and a SELECT inside one is tracked', async (t) => {
  const client = require('redis-4.0').createClient({ url: redis.url })
  const source = toSource(client)
  await client.connect()
  t.after(() => client.disconnect())

  await client.multi().addCommand(['SELECT', '3']).ping().exec()

  assert.equal(source.settings().db, 3)
  await client.select(1)
  assert.equal(source.settings().db, 1)
})

test('ioredis-5: an upper-case SELECT is tracked while the client is connecting', (t) => {
  const client = new (require('ioredis-5'))(redis.port, '127.0.0.1')
  t.after(() => client.disconnect())
  const source = toSource(client)

  client.call('SELECT', 3).catch(() => {})

  assert.equal(source.settings().db, 3)
})
