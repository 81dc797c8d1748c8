'use strict'

// Locks authenticate as the same user as the client. The server's view of both sessions is the reference.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { toSource } = require('../../lib/config/source.js')
const { clientKinds } = require('../support/clients.js')
const { compareSession } = require('../support/compare-session.js')
const { sharedRedis } = require('../support/redis.js')

const ALL = '~* &* +@all'
const users = { default: `on nopass ${ALL}`, ada: `on >secret ${ALL}`, eve: `on nopass ${ALL}` }

const redis = sharedRedis({ users })
const withPassword = sharedRedis({ password: 'pw' })

async function assertSame(client, kind) {
  client.on('error', () => {})
  await kind.ready(client)
  const { theirs, ours } = await compareSession(client, kind)
  assert.deepEqual(ours, theirs)
  assert.equal(await (await distLock(client).acquire(kind.name)).release(), true)
  return theirs.user
}

const provide = (credentials) => ({
  'async-credentials-provider': { type: 'async-credentials-provider', credentials },
  'streaming-credentials-provider': {
    type: 'streaming-credentials-provider',
    subscribe: async () => [await credentials(), { dispose() {} }],
    onReAuthenticationError: assert.ifError,
  },
})

for (const kind of clientKinds.filter((kind) => kind.has('username'))) {
  const { name } = kind
  const open = (t, options) => kind.open(t, { host: '127.0.0.1', port: redis.port, ...options })

  for (const password of [undefined, '']) {
    test(`${name}: a user with the password ${password} authenticates as the client does`, async (t) => {
      await assertSame(open(t, { username: 'eve', password }), kind)
    })
  }

  test(`${name}: \`false\` as username and password is ignored, as the client ignores it`, async (t) => {
    await assertSame(open(t, { username: false, password: false }), kind)
  })

  if (name.startsWith('io')) continue

  test(`${name}: NaN as database is ignored, as the client ignores it`, async (t) => {
    await assertSame(open(t, { db: NaN }), kind)
  })

  if (!/^redis-(client-)?[56]/.test(name)) continue

  test(`${name}: a username next to a URL with a password authenticates as the client does`, async (t) => {
    const url = `redis://:pw@127.0.0.1:${withPassword.port}`
    await assertSame(open(t, { url, username: 'ada' }), kind)
  })

  for (const RESP of [undefined, 2, 3]) {
    test(`${name}: with RESP ${RESP}, a user without a password authenticates as the client does`, async (t) => {
      await assertSame(open(t, { username: 'eve', RESP }), kind)
    })

    for (const type of Object.keys(provide())) {
      test(`${name}: with RESP ${RESP}, the ${type} takes precedence over a password`, async (t) => {
        const options = { username: 'eve', password: 'stale', RESP }
        const fresh = provide(async () => ({ username: 'ada', password: 'secret' }))[type]
        const withoutPassword = provide(async () => ({ username: 'eve' }))[type]

        const user = await assertSame(open(t, { ...options, credentialsProvider: fresh }), kind)

        assert.equal(user, 'ada')
        await assertSame(open(t, { ...options, credentialsProvider: withoutPassword }), kind)
      })
    }
  }

  test(`${name}: a duplicate with another password uses its own credentials`, async (t) => {
    const original = open(t, { username: 'ada', password: 'secret' })
    const { password } = toSource(original).settings()
    const duplicate = original.duplicate({ username: 'eve', password: 'any' })
    t.after(() => duplicate.destroy())

    await assertSame(duplicate, kind)
    assert.equal(password, 'secret')
    const same = toSource(original.duplicate()).settings()
    assert.deepEqual({ ...same }, { ...toSource(original).settings() })
  })

  for (const type of Object.keys(provide())) {
    test(`${name}: a lock survives a token rotation by the ${type}`, async (t) => {
      let password = 'first'
      await redis.command('ACL', 'SETUSER', name, 'on', `>${password}`, ...ALL.split(' '))
      const credentialsProvider = provide(async () => ({ username: name, password }))[type]
      const locks = distLock(open(t, { credentialsProvider }))
      const lock = await locks.acquire(`${name} ${type}`, { ttl: 10000, autoExtend: true })

      password = 'second'
      await redis.command('ACL', 'SETUSER', name, 'resetpass', `>${password}`)
      await redis.command('CLIENT', 'KILL', 'USER', name)

      assert.equal(await lock.extend(20000), true)
      assert.equal(await lock.release(), true)
    })
  }

  test(`${name}: new credentials from a streaming provider do not change the settings`, async (t) => {
    let renew
    const credentialsProvider = {
      type: 'streaming-credentials-provider',
      subscribe: async ({ onNext }) => {
        renew ??= onNext
        return [{ username: 'ada', password: 'secret' }, { dispose() {} }]
      },
      onReAuthenticationError: assert.ifError,
    }
    const client = open(t, { credentialsProvider })
    await assertSame(client, kind)
    const settings = toSource(client).settings()

    renew({ username: 'ada', password: 'secret' })
    await client.ping()

    assert.equal(toSource(client).settings(), settings)
  })
}

test('redis-4: a credentials provider is ignored, as the client ignores it', async (t) => {
  const kind = clientKinds.find(({ name }) => name === 'redis-4')
  const { credentials } = Object.values(provide(async () => ({ username: 'eve' })))[0]
  const options = { username: 'ada', password: 'secret', credentialsProvider: { credentials } }
  const client = kind.open(t, { host: '127.0.0.1', port: redis.port, ...options })

  assert.equal(await assertSame(client, kind), 'ada')
})

test('in node-redis options, a credentials provider takes precedence over a password', async () => {
  const credentials = async () => ({ username: 'ada', password: 'secret' })
  const credentialsProvider = { type: 'async-credentials-provider', credentials }
  const options = { username: 'eve', password: 'stale', credentialsProvider }

  const settings = toSource({ socket: { host: 'localhost' }, ...options }).settings()

  assert.equal(settings.username, undefined)
  assert.deepEqual(await settings.credentials(), { username: 'ada', password: 'secret' })
})

test('a password function that returns undefined skips authentication', async () => {
  const settings = { host: '127.0.0.1', port: redis.port, username: 'ada' }
  const locks = distLock({ ...settings, password: () => undefined })

  assert.equal(await (await locks.acquire('no password')).release(), true)
})

test('`false` as username or password falls back to the other credentials in the settings', async () => {
  const here = { host: '127.0.0.1', port: withPassword.port, username: false }
  const cluster = toSource({ cluster: ['redis://:pw@127.0.0.1:1'], password: false })
  const credentials = () => ({ password: 'pw' })

  assert.equal(cluster.settings().password, 'pw')
  assert.ok(await distLock({ ...here, password: () => 'pw' }).acquire('function'))
  assert.ok(await distLock({ ...here, password: false, credentials }).acquire('credentials'))
})

test('credentials in the Cluster `defaults` are not merged with top-level credentials', () => {
  const rootNodes = [{ url: 'redis://127.0.0.1:1' }]
  const input = { rootNodes, defaults: { password: 'pw' }, username: 'ada', password: 'secret' }

  const { username, password } = toSource(input).settings()

  assert.deepEqual([username, password], [undefined, 'pw'])
})

test('Cluster options that node-redis would ignore are rejected', () => {
  const nodes = [{ url: 'redis://127.0.0.1:1' }]
  const defaults = { socket: { tls: true } }

  assert.throws(() => toSource({ cluster: ['127.0.0.1:1'], defaults }), /`defaults`/)
  assert.throws(() => toSource({ rootNodes: nodes, database: 3 }), /`database`/)
})

for (const [options, minified] of [
  [{ password: 'pw' }, 'async()=>({username:e.username,password:e.password})'],
  [
    { url: 'redis://:pw@localhost' },
    'async()=>({username:n?decodeURIComponent(n):void 0,password:s?decodeURIComponent(s):void 0})',
  ],
]) {
  test(`a fixed ${Object.keys(options)} is not mistaken for a provider in a minified redis 5`, () => {
    const client = require('redis-5').createClient(options)
    client.options.credentialsProvider.credentials.toString = () => minified

    const { password, credentials } = toSource(client).settings()

    assert.deepEqual([password, credentials], ['pw', undefined])
  })
}

test("a user's provider that resembles the client's built-in one is not called before connecting", () => {
  let reads = 0
  const secret = new Proxy({}, { get: () => void (reads += 1) })
  const credentials = async () => ({ username: secret.username, password: secret.password })
  const credentialsProvider = { type: 'async-credentials-provider', credentials }

  const settings = toSource(require('redis-5').createClient({ credentialsProvider })).settings()

  assert.deepEqual([typeof settings.credentials, reads], ['function', 0])
})
