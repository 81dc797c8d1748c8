'use strict'

// Client option objects used as settings, and settings in unusual kinds of objects.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const vm = require('node:vm')
const Redis = require('ioredis-5')
const { createClient } = require('redis-6')
const { toSource } = require('../../lib/config/source.js')

const settingsOf = (input) => ({ ...toSource(input).settings() })
const SERVER = { host: 'one', port: 7000, db: 0 }
const OTHERS = { connectTimeout: 500, clientInfoTag: 'app' }

class Config {
  #host = 'one'
  _port = '7000'
  logger = new Map()

  get host() {
    return this.#host
  }

  get port() {
    return Number(this._port)
  }

  get url() {
    return `redis://${this.host}:${this.port}`
  }
}

class Inherited extends Config {}

for (const [what, input] of Object.entries({
  'are frozen': Object.freeze({ ...SERVER }),
  'have no prototype': Object.assign(Object.create(null), SERVER),
  'come from another realm': vm.runInNewContext(`(${JSON.stringify(SERVER)})`),
  'are inherited': Object.create(SERVER),
  'are getters of a class': new Config(),
  'are getters of a parent class': new Inherited(),
  'are behind a Proxy': new Proxy(SERVER, {}),
  'are behind a Proxy that lists no keys': new Proxy({}, { get: (_, name) => SERVER[name] }),
})) {
  test(`settings are accepted if they ${what}`, () => {
    assert.deepEqual(settingsOf(input), SERVER)
  })
}

test('quotes and whitespace around a URL or host are ignored', () => {
  for (const input of [
    '"redis://one:7000"',
    " 'redis://one:7000'\n",
    { ...SERVER, host: '"one" ' },
  ]) {
    assert.deepEqual(settingsOf(input), SERVER)
  }
})

test("the TLS options may repeat the server's address", () => {
  const tls = { host: 'one', port: 7000 }

  for (const input of [SERVER, { url: 'rediss://one:7000' }]) {
    const { host, port } = settingsOf({ ...input, tls })
    assert.deepEqual({ host, port }, tls)
  }
})

test('a getter is read once', () => {
  let reads = 0
  const settings = {
    get host() {
      return `host-${++reads}`
    },
  }

  assert.equal(settingsOf(settings).host, 'host-1')
})

for (const [what, input, expected] of [
  ['ioredis', { ...SERVER, retryStrategy: () => 1, lazyConnect: true, maxRetriesPerRequest: null }],
  ['redis 5, with RESP 3', { socket: SERVER, RESP: 3, unstableResp3: true }],
  ['ioredis, as stored by the client', new Redis({ ...SERVER, lazyConnect: true }).options],
  ['redis', { socket: { host: 'one', port: 7000, reconnectStrategy: false }, name: 'app' }],
  ['redis: a database', { socket: { host: 'one', port: 7000 }, database: 2 }, { db: 2 }],
  [
    'redis: a unix socket',
    { socket: { path: '/run/r' } },
    { path: '/run/r', host: undefined, port: undefined },
  ],
  [
    'redis: a URL',
    { url: 'redis://ada:pw@one:7000/3' },
    { username: 'ada', password: 'pw', db: 3 },
  ],
  ...['::1', '[::1]'].map((host) => [
    `redis, which has written the address of its URL into them as ${host},`,
    { url: 'redis://[::1]:7000', socket: { host, port: 7000 } },
    { host: '::1' },
  ]),
  [
    'ioredis, with a password from a file',
    { ...SERVER, password: Buffer.from('pw') },
    { password: 'pw' },
  ],
  ['redis: a URL object', { url: new URL('redis://one:7000') }],
  [
    'BullMQ',
    { url: 'redis://one:7000', password: 'pw', maxRetriesPerRequest: null, skipVersionCheck: true },
    { password: 'pw' },
  ],
  ['redis 3', { ...SERVER, retry_strategy: () => 1, enable_offline_queue: false }],
]) {
  test(`the options of ${what} are accepted as settings`, () => {
    const all = Object.entries({ ...SERVER, ...expected }).filter(
      ([, value]) => value !== undefined,
    )
    assert.deepEqual(settingsOf({ ...input, ...OTHERS }), Object.fromEntries(all))
  })
}

test('node-redis options for TLS and for a Cluster are accepted as settings', () => {
  const secure = settingsOf({ socket: { host: 'one', tls: true, servername: 'two' } })
  assert.equal(secure.tls.servername, 'two')
  assert.ok(settingsOf({ url: 'rediss://one' }).tls)
  const { cluster, password } = settingsOf({
    rootNodes: [{ url: 'redis://one:7000' }],
    defaults: { password: 'pw' },
  })
  assert.deepEqual([cluster.addresses, password], [[{ host: 'one', port: 7000 }], 'pw'])
})

test('settings next to `rootNodes` apply unless `defaults` overrides them', () => {
  const natMap = { 'there:6379': { host: 'two', port: 6379 } }
  const beside = { rootNodes: [{ url: 'redis://one' }], natMap, tls: true, password: 'beside' }

  const { cluster, tls, password } = settingsOf(beside)

  assert.deepEqual([{ ...cluster.natMap }, Boolean(tls), password], [natMap, true, 'beside'])
  assert.equal(settingsOf({ ...beside, defaults: { password: 'pw' } }).password, 'pw')
})

test('`sentinelTLS` next to a URL applies', () => {
  const url = 'rediss+sentinel://one?name=m'

  const { sentinels } = settingsOf({ url, sentinelTLS: { servername: 'two' } })

  assert.equal(sentinels.tls.servername, 'two')
})

test('settings with the same username and password function are equal', () => {
  const password = () => 'pw'
  const of = (username) => settingsOf({ ...SERVER, username, password })

  assert.deepEqual(of('ada'), of('ada'))
  assert.notDeepEqual(of('ada'), of('eve'))
})

const NODE_REDIS_OPTIONS = [
  { url: 'redis://ada:p%40w@one:7000/1' },
  { url: 'redis://one/2', database: 3, password: 'pw' },
  { url: 'redis://ada@one', username: 'bob', password: 'pw' },
  { url: 'rediss://one', socket: { servername: 'two', rejectUnauthorized: false } },
  { socket: { host: 'one', port: 7000, family: 4 }, database: 4 },
  { socket: { host: 'one', tls: true, servername: 'two' }, username: 'ada', password: 'pw' },
  { socket: { path: '/run/redis.sock' }, database: 1 },
]
const IOREDIS_OPTIONS = [
  { host: 'one', port: '7000', db: '3', username: 'ada', password: 'pw' },
  { host: 'one', family: 6, tls: { servername: 'two' }, db: null },
  { path: '/run/redis.sock', keyPrefix: 'app:' },
  { sentinels: [{ host: 'one', port: 1 }], name: 'm', sentinelPassword: 'pw', natMap: {} },
  { sentinels: [{ host: 'one' }], name: 'm', tls: {}, enableTLSForSentinelMode: false },
]

for (const [make, all] of [
  [(options) => createClient(options).on('error', () => {}), NODE_REDIS_OPTIONS],
  [(options) => new Redis({ ...options, lazyConnect: true }), IOREDIS_OPTIONS],
]) {
  for (const options of all) {
    test(`${JSON.stringify(options)} resolves to the same settings as a client with these options`, () => {
      // The clients mutate their options.
      const clientSource = toSource(make(structuredClone(options)))

      assert.deepEqual(settingsOf(options), { ...clientSource.settings() })
      assert.equal(toSource(options).prefix(), clientSource.prefix())
    })
  }
}

test('a credentials provider supplies the credentials', async () => {
  const credentialsProvider = {
    type: 'async-credentials-provider',
    credentials: async () => ({ username: 'ada', password: 'pw' }),
  }
  const { credentials } = settingsOf({ socket: { host: 'one' }, credentialsProvider })

  assert.deepEqual(await credentials(), { username: 'ada', password: 'pw' })
})

const EMPTY_HOST = /`host`.*environment variable/
const UNDEFINED_HOST = /'undefined'.*environment variable/
const CONFLICT = /both|differ|conflict/

for (const [what, input, message] of [
  ['no host', { host: undefined, port: 7000 }, EMPTY_HOST],
  ['an empty host', { host: '' }, EMPTY_HOST],
  ['an empty URL', { url: '' }, /`url`.*environment variable/],
  ['"undefined" as the host', { host: `${undefined}` }, UNDEFINED_HOST],
  ['"undefined" in a URL', 'redis://undefined:6379', UNDEFINED_HOST],
  ['only a port', { socket: { port: 7000 } }, /`host`.*`path`.*`sentinels`.*`cluster`/],
  [
    'an empty Cluster node host',
    { cluster: [{ host: '', port: 7000 }] },
    /`host`.*`cluster`.*environment variable/,
  ],
  [
    'a Cluster node with `url` in place of `host`',
    { cluster: [{ url: 'redis://one:7000' }] },
    /`cluster`.*`host`.*URL/,
  ],
  ['a root node without a URL', { rootNodes: [{ url: undefined }] }, /`rootNodes`.*\[\{ url \}\]/],
  [
    '`socket` next to `rootNodes`',
    { rootNodes: [{ url: 'redis://one' }], socket: { tls: true } },
    /`socket`.*`rootNodes`.*`defaults`/,
  ],
  ['a non-numeric port', { host: 'one', port: true }, /`port`.*true/],
  ['an array as the database', { host: 'one', db: [] }, /`db`.*array/],
  ['NaN as the database', { host: 'one', db: Number(undefined) }, /`db`.*NaN/],
  [
    'a string as the credentials provider',
    { socket: { host: 'one' }, credentialsProvider: 'secret' },
    /^(?!.*'secret').*`credentials`.*string/,
  ],
  ['a database number out of range', { host: 'one', db: 2 ** 32 }, /`db`.*4294967296/],
  ['two servers', { host: 'one', url: 'redis://two' }, CONFLICT],
  ['`port` next to `socket`', { socket: { host: 'one' }, port: 7000 }, /`port`.*`socket`/],
  ['`tls` next to `socket`', { socket: { host: 'one' }, tls: {} }, /`tls`.*`socket`/],
  ['`db` next to `socket`', { socket: { host: 'one' }, db: 2 }, /(?=.*`socket`).*`database`/],
  ['two databases', { database: 3, url: 'redis://one/0' }, CONFLICT],
  ['two ports', { port: 1, url: 'redis://one:7000' }, CONFLICT],
  ['another host for TLS', { host: 'one', tls: { host: 'two' } }, /`tls.*`host`/],
  ['another port for TLS', { host: 'one', tls: { host: 'one', port: 6380 } }, /`tls.*`port`/],
  [
    'another port for TLS than in the URL',
    { url: 'rediss://one:7000', tls: { port: 7001 } },
    /`tls.*`port`/,
  ],
  [
    'two ports, and a host for TLS',
    { port: 1, url: 'rediss://one:7000', tls: { host: 'one' } },
    CONFLICT,
  ],
  ['a path for TLS', { host: 'one', tls: { path: '/run/redis.sock' } }, /`tls.*`path`/],
  [
    'a TLS profile',
    { host: 'one', tls: { profile: 'RedisCloudFixed' } },
    /`tls.profile`.*`tls.ca`/,
  ],
  ['a replica', { host: 'one', role: 'slave' }, /`role: 'slave'`.*primary/],
  ['a Connector', { host: 'one', Connector: class {} }, /`Connector`/],
  ['a URL as the host', { host: 'redis://one' }, /`host`.*`url`/],
  ['a port in the host', { host: 'one:7000' }, /`host`.*`port`/],
  ['a path as the host', { host: '/run/redis.sock' }, /`host`.*`path`/],
  ['a URL as the path', { path: 'unix:///run/redis.sock' }, /`path`.*`url`/],
]) {
  test(`settings with ${what} are rejected instead of guessing a server`, () => {
    assert.throws(() => toSource(input), { name: 'TypeError', message })
  })
}

test("an exception from a getter becomes the error's `cause`", () => {
  const cause = new Error('no configuration')
  const settings = {
    get host() {
      throw cause
    },
  }

  assert.throws(() => toSource(settings), { name: 'TypeError', cause })
})

test('`family` next to a Sentinel URL applies to the sentinels', () => {
  const { sentinels } = settingsOf({ url: 'redis+sentinel://one?name=mine', family: 4 })

  assert.equal(sentinels.addresses[0].family, 4)
})
