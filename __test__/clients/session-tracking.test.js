'use strict'

// Wherever a client goes, and as whoever it works, our settings are the same: the server says what is right.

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

/** Has a client send some commands together, and waits for the outcome, whatever it is. */
async function together(client, commands, isTransaction) {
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

const tell = (client, kind, ...words) => kind.command(client, ...words).catch(() => 'refused')

/** Since 2.0, node_redis makes its own auth() of a raw AUTH, which takes the password first. */
const authenticate = (client, kind, password) =>
  tell(client, kind, 'AUTH', ...(kind.name === 'redis-3.1' ? [password, 'ada'] : ['ada', password]))

/** What programs tell a client, in one way or another. */
const WAYS = {
  'a raw SELECT': (client, kind) => tell(client, kind, 'SELECT', '5'),
  'a raw select': (client, kind) => tell(client, kind, 'select', '5'),
  'a raw SELECT that is refused': async (client, kind) => {
    await kind.select(client, 4)
    await tell(client, kind, 'SELECT', '5000')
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
  'a raw HELLO': (client, kind) => tell(client, kind, 'HELLO', '2', 'AUTH', 'ada', 'secret'),
  'a transaction': (client) => together(client, [['select', 5], ['ping'], ['select', 6]], true),
  'a transaction of which a part fails': (client) =>
    together(
      client,
      [
        ['select', 5],
        ['select', 5000],
      ],
      true,
    ),
  'a transaction that is discarded': async (client, kind) => {
    await kind.select(client, 4)
    await tell(client, kind, 'WATCH', 'watched')
    await redis.command('SET', 'watched', Math.random())
    await together(client, [['select', 5]], true)
  },
  'a transaction by hand': async (client, kind) => {
    for (const words of [['MULTI'], ['PING'], ['SELECT', '5'], ['EXEC']]) {
      await tell(client, kind, ...words)
    }
  },
  'a transaction by hand that is discarded': async (client, kind) => {
    for (const words of [['MULTI'], ['SELECT', '5'], ['DISCARD']]) {
      await tell(client, kind, ...words)
    }
  },
  'a pipeline': (client) => together(client, [['select', 5], ['ping']], false),
  'a pipeline of which a part fails': (client) =>
    together(
      client,
      [
        ['select', 5],
        ['get', 'a', 'b'],
      ],
      false,
    ),
}

// @redis/client is what redis is made of.
for (const kind of clientKinds) {
  // It knows no users.
  const ways = Object.entries(WAYS).filter(
    ([way]) => kind.name !== 'redis-2.8' || !/auth/i.test(way),
  )

  describe(`${kind.name}, until it reconnects:`, { concurrency: true }, () => {
    for (const [way, go] of ways) {
      test(`${way} is followed`, async (t) => {
        const client = kind.open(t, { host: '127.0.0.1', port: redis.port })
        client.on('error', () => {})
        toSource(client)
        await kind.ready(client)

        await go(client, kind)

        const { theirs, ours, id } = await compareSession(client, kind)
        assert.deepEqual(ours, theirs)
        // Some believe what was refused, and cannot connect again.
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
  test(`${kind.name}: a duplicate of a client that has moved is where it is`, async (t) => {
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
  test(`${kind.name}: after a MULTI that is refused, commands are none of a transaction`, async (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port })
    client.on('error', () => {})
    await kind.ready(client)
    const source = toSource(client)

    await assert.rejects(kind.command(client, 'MULTI', 'with a mistake'), /wrong number/)
    await tell(client, kind, 'SELECT', '5')

    assert.equal(source.settings().db, 5)
  })

  test(`${kind.name}: a pipeline whose connection breaks changes nothing`, async (t) => {
    const proxy = await startProxy(t, redis)
    const client = kind.open(t, { host: proxy.host, port: proxy.port })
    await kind.ready(client)
    toSource(client)
    await kind.select(client, 4)
    proxy.mode = 'swallow replies'
    const asked = once(proxy, 'request')
    const again = new Promise((resolve) => client.once('ready', resolve))

    const failed = together(client, [['select', 5], ['ping']], false)
    await asked
    proxy.mode = 'pass'
    proxy.hangUp()

    assert.equal(await failed, 'it has failed')
    await again
    const { theirs, ours } = await compareSession(client, kind)
    assert.deepEqual([ours, ours.db], [theirs, 4])
  })
}

for (const kind of clientKinds.filter(({ name }) => /^redis-[56]/.test(name))) {
  test(`${kind.name}: reset() is followed`, async (t) => {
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

  test(`${kind.name}: a select() right behind a reset() is followed, and one right before`, async (t) => {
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

  test(`${kind.name}: a raw SELECT in a transaction outlasts the connection if it does for the client`, async (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port, db: 1 })
    toSource(client)
    await kind.ready(client)
    await client.multi().addCommand(['SELECT', '3']).exec()
    const isBack = new Promise((resolve) => client.once('ready', resolve))

    await redis.command('CLIENT', 'KILL', 'ID', await client.clientId())
    await isBack

    const { theirs, ours } = await compareSession(client, kind)
    assert.deepEqual(ours, theirs)
  })

  test(`${kind.name}: a raw SELECT is forgotten by a client that gave up and is connected again`, async (t) => {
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

  test(`${kind.name}: while it reconnects, locks go where it is about to be`, async (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port })
    const source = toSource(client.on('error', () => {}))
    await kind.ready(client)
    await client.multi().addCommand(['SELECT', '3']).exec()
    let db
    client.once('reconnecting', () => ({ db } = source.settings()))
    const isBack = new Promise((resolve) => client.once('ready', resolve))

    await redis.command('CLIENT', 'KILL', 'ID', await client.clientId())
    await isBack

    assert.equal(db, (await client.clientInfo()).db)
  })

  test(`${kind.name}: what its legacy() interface is told is followed`, async (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port })
    toSource(client)
    await kind.ready(client)

    await new Promise((resolve) => client.legacy().multi().sendCommand('SELECT', 5).exec(resolve))

    const { theirs, ours } = await compareSession(client, kind)
    assert.deepEqual(ours, theirs)
    assert.equal(ours.db, 5)
  })
}

// Version 3 knows no command in capitals.
for (const kind of clientKinds.filter(({ name }) => /^io(redis-[4-6]|valkey)/.test(name))) {
  test(`${kind.name}: a raw SELECT is followed before the client is ready, too`, async (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port })
    toSource(client)
    await once(client, 'connect')

    await Promise.all([tell(client, kind, 'SELECT', '5'), kind.ready(client)])

    const { theirs, ours } = await compareSession(client, kind)
    assert.deepEqual([ours, ours.db], [theirs, 5])
  })
}

// Version 3 knows no time limit.
for (const kind of clientKinds.filter(({ name }) => /^io(redis-[4-6]|valkey)/.test(name))) {
  test(`${kind.name}: a select() that took too long is one that Redis will carry out`, async (t) => {
    const client = kind.open(t, { host: '127.0.0.1', port: redis.port, commandTimeout: 200 })
    await kind.ready(client)
    const source = toSource(client)

    await redis.pause()
    await assert.rejects(kind.select(client, 5), /timed out/).finally(() => redis.resume())

    assert.equal(source.settings().db, 5)
  })
}

test('redis-4: what it is told in its legacy mode is followed', async (t) => {
  const kind = clientKinds.find(({ name }) => name === 'redis-4')
  const client = kind.open(t, { host: '127.0.0.1', port: redis.port, legacyMode: true })
  toSource(client)
  await kind.ready(client)
  const told = { command: (client, ...words) => client.v4.sendCommand(words) }
  const ways = [
    (done) => client.select(5, done),
    (done) => client.sendCommand(['SELECT', '6'], done),
    (done) => client.multi().select(7).exec(done),
    (done) => client.v4.select(8).then(() => done()),
  ]

  for (const way of ways) {
    await new Promise(way)
    const { theirs, ours } = await compareSession(client, told)
    assert.deepEqual(ours, theirs)
  }
})

test('ioredis-4: a select() is followed before it leaves in an automatic pipeline', async (t) => {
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

test('ioredis-4: a call looks only at what is new in an automatic pipeline', async (t) => {
  const kind = clientKinds.find(({ name }) => name === 'ioredis-4')
  const client = kind.open(t, { ...redis, enableAutoPipelining: true })
  await kind.ready(client)
  const source = toSource(client)
  const running = client.ping()
  const [command] = client._autoPipelines.get('main')._queue
  let looks = 0
  Object.defineProperty(command, 'name', { get: () => (looks++, 'ping') })

  for (let call = 0; call < 5; call++) source.settings()

  assert.equal(looks, 1)
  await running
})

test('redis-4.0: a transaction works as before, and a database that it selects is followed', async (t) => {
  const client = require('redis-4.0').createClient({ url: redis.url })
  const source = toSource(client)
  await client.connect()
  t.after(() => client.disconnect())

  await client.multi().addCommand(['SELECT', '3']).ping().exec()

  assert.equal(source.settings().db, 3)
  await client.select(1)
  assert.equal(source.settings().db, 1)
})

test('ioredis-5: a SELECT in capitals is followed while the client still connects', (t) => {
  const client = new (require('ioredis-5'))(redis.port, '127.0.0.1')
  t.after(() => client.disconnect())
  const source = toSource(client)

  client.call('SELECT', 3).catch(() => {})

  assert.equal(source.settings().db, 3)
})
