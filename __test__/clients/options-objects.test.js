'use strict'

// The options that people have for their client, and settings in objects of every kind.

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
  'are those of its parent': new Inherited(),
  'are behind a Proxy': new Proxy(SERVER, {}),
  'are behind a Proxy that tells no names': new Proxy({}, { get: (_, name) => SERVER[name] }),
})) {
  test(`settings may be those that ${what}`, () => {
    assert.deepEqual(settingsOf(input), SERVER)
  })
}

test('quotes and blanks around a URL or a host do not count', () => {
  for (const input of [
    '"redis://one:7000"',
    " 'redis://one:7000'\n",
    { ...SERVER, host: '"one" ' },
  ]) {
    assert.deepEqual(settingsOf(input), SERVER)
  }
})

test('the options of TLS may name the same server once more', () => {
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
  ['ioredis, as the client has them', new Redis({ ...SERVER, lazyConnect: true }).options],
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
  test(`the options of ${what} are settings`, () => {
    const all = Object.entries({ ...SERVER, ...expected }).filter(
      ([, value]) => value !== undefined,
    )
    assert.deepEqual(settingsOf({ ...input, ...OTHERS }), Object.fromEntries(all))
  })
}

test('the options of redis for TLS and for a Cluster are settings', () => {
  const secure = settingsOf({ socket: { host: 'one', tls: true, servername: 'two' } })
  assert.equal(secure.tls.servername, 'two')
  assert.ok(settingsOf({ url: 'rediss://one' }).tls)
  const { cluster, password } = settingsOf({
    rootNodes: [{ url: 'redis://one:7000' }],
    defaults: { password: 'pw' },
  })
  assert.deepEqual([cluster.addresses, password], [[{ host: 'one', port: 7000 }], 'pw'])
})

test('settings beside `rootNodes` apply, unless `defaults` has them', () => {
  const natMap = { 'there:6379': { host: 'two', port: 6379 } }
  const beside = { rootNodes: [{ url: 'redis://one' }], natMap, tls: true, password: 'beside' }

  const { cluster, tls, password } = settingsOf(beside)

  assert.deepEqual([{ ...cluster.natMap }, Boolean(tls), password], [natMap, true, 'beside'])
  assert.equal(settingsOf({ ...beside, defaults: { password: 'pw' } }).password, 'pw')
})

test('`sentinelTLS` beside a URL applies', () => {
  const url = 'rediss+sentinel://one?name=m'

  const { sentinels } = settingsOf({ url, sentinelTLS: { servername: 'two' } })

  assert.equal(sentinels.tls.servername, 'two')
})

test('settings with the same user and the same function for the password are equal', () => {
  const password = () => 'pw'
  const of = (username) => settingsOf({ ...SERVER, username, password })

  assert.deepEqual(of('ada'), of('ada'))
  assert.notDeepEqual(of('ada'), of('eve'))
})

const OF_REDIS = [
  { url: 'redis://ada:p%40w@one:7000/1' },
  { url: 'redis://one/2', database: 3, password: 'pw' },
  { url: 'redis://ada@one', username: 'bob', password: 'pw' },
  { url: 'rediss://one', socket: { servername: 'two', rejectUnauthorized: false } },
  { socket: { host: 'one', port: 7000, family: 4 }, database: 4 },
  { socket: { host: 'one', tls: true, servername: 'two' }, username: 'ada', password: 'pw' },
  { socket: { path: '/run/redis.sock' }, database: 1 },
]
const OF_IOREDIS = [
  { host: 'one', port: '7000', db: '3', username: 'ada', password: 'pw' },
  { host: 'one', family: 6, tls: { servername: 'two' }, db: null },
  { path: '/run/redis.sock', keyPrefix: 'app:' },
  { sentinels: [{ host: 'one', port: 1 }], name: 'm', sentinelPassword: 'pw', natMap: {} },
  { sentinels: [{ host: 'one' }], name: 'm', tls: {}, enableTLSForSentinelMode: false },
]

for (const [make, all] of [
  [(options) => createClient(options).on('error', () => {}), OF_REDIS],
  [(options) => new Redis({ ...options, lazyConnect: true }), OF_IOREDIS],
]) {
  for (const options of all) {
    test(`${JSON.stringify(options)} leads where a client with these options is`, () => {
      // The clients change the objects that they get.
      const ofClient = toSource(make(structuredClone(options)))

      assert.deepEqual(settingsOf(options), { ...ofClient.settings() })
      assert.equal(toSource(options).prefix(), ofClient.prefix())
    })
  }
}

test('a provider of credentials is asked for them', async () => {
  const credentialsProvider = {
    type: 'async-credentials-provider',
    credentials: async () => ({ username: 'ada', password: 'pw' }),
  }
  const { credentials } = settingsOf({ socket: { host: 'one' }, credentialsProvider })

  assert.deepEqual(await credentials(), { username: 'ada', password: 'pw' })
})

const MISSING = '; `host` is empty: is an environment variable missing?'

for (const [what, input, message] of [
  ['no host', { host: undefined, port: 7000 }, MISSING],
  ['an empty host', { host: '' }, MISSING],
  ['an empty URL', { url: '' }, '; `url` is empty: is an environment variable missing?'],
  [
    'the text undefined',
    { host: `${undefined}` },
    "; got 'undefined': is an environment variable missing?",
  ],
  [
    'the text undefined in a URL',
    'redis://undefined:6379',
    "; got 'undefined': is an environment variable missing?",
  ],
  [
    'only a port',
    { socket: { port: 7000 } },
    '; settings need a `host`, a `path`, `sentinels` or a `cluster`',
  ],
  [
    'an empty host of a node of a Cluster',
    { cluster: [{ host: '', port: 7000 }] },
    '; the `host` of a node in `cluster` is empty: is an environment variable missing?',
  ],
  [
    'a node of a Cluster that has a URL in place of a host',
    { cluster: [{ url: 'redis://one:7000' }] },
    '; each node of `cluster` needs a `host`, or is a URL itself',
  ],
  [
    'a node of a Cluster without a URL',
    { rootNodes: [{ url: undefined }] },
    '; `rootNodes` must be a list such as [{ url }]',
  ],
  [
    'a socket beside the nodes of a Cluster',
    { rootNodes: [{ url: 'redis://one' }], socket: { tls: true } },
    '; `socket` belongs into `rootNodes` or `defaults`',
  ],
  ['a port that is no number', { host: 'one', port: true }, '; got true'],
  ['a list as the database', { host: 'one', db: [] }, '; got an array'],
  [
    'a database from a variable that is missing',
    { host: 'one', db: Number(undefined) },
    '; got NaN',
  ],
  [
    'a provider of credentials that provides none',
    { socket: { host: 'one' }, credentialsProvider: 'secret' },
    'to be an object with the method `credentials`; got a string (not shown: it may be a secret)',
  ],
  ['a database that no Redis has', { host: 'one', db: 2 ** 32 }, '; got 4294967296'],
  ['two servers', { host: 'one', url: 'redis://two' }, '; got both, and they differ'],
  [
    'a port beside the socket',
    { socket: { host: 'one' }, port: 7000 },
    '; `port` belongs into `socket`',
  ],
  ['TLS beside the socket', { socket: { host: 'one' }, tls: {} }, '; `tls` belongs into `socket`'],
  [
    '`db` beside the socket',
    { socket: { host: 'one' }, db: 2 },
    '; the database beside `socket` is `database`',
  ],
  ['two databases', { database: 3, url: 'redis://one/0' }, '; got both, and they differ'],
  ['two ports', { port: 1, url: 'redis://one:7000' }, '; got both, and they differ'],
  [
    'another host for TLS',
    { host: 'one', tls: { host: 'two' } },
    '; `tls` has another `host`: remove it, or pass it as `host`',
  ],
  [
    'another port for TLS',
    { host: 'one', tls: { host: 'one', port: 6380 } },
    '; `tls` has another `port`: remove it, or pass it as `port`',
  ],
  [
    'another port for TLS than in the URL',
    { url: 'rediss://one:7000', tls: { port: 7001 } },
    '; `tls` has another `port`: remove it, or pass it as `port`',
  ],
  [
    'two ports, and a host for TLS',
    { port: 1, url: 'rediss://one:7000', tls: { host: 'one' } },
    '; got both, and they differ',
  ],
  [
    'a path for TLS',
    { host: 'one', tls: { path: '/run/redis.sock' } },
    '; `tls` has another `path`: remove it, or pass it as `path`',
  ],
  [
    'a TLS profile',
    { host: 'one', tls: { profile: 'RedisCloudFixed' } },
    '; `tls.profile` is known to ioredis only: pass the client, or `tls.ca`',
  ],
  ['a replica', { host: 'one', role: 'slave' }, "; `role: 'slave'`: locks are held on the primary"],
  [
    'a Connector',
    { host: 'one', Connector: class {} },
    '; `Connector` cannot be reproduced: pass settings without it',
  ],
  ['a URL as the host', { host: 'redis://one' }, '; got a URL: pass it as `url`'],
  ['a port in the host', { host: 'one:7000' }, '; got a port with it: pass that as `port`'],
  ['a path as the host', { host: '/run/redis.sock' }, '; got a path: pass it as `path`'],
  ['a URL as the path', { path: 'unix:///run/redis.sock' }, '; got a URL: pass it as `url`'],
]) {
  test(`settings with ${what} are refused, rather than guessing a server`, () => {
    assert.throws(
      () => toSource(input),
      (error) => error instanceof TypeError && error.message.endsWith(message),
    )
  })
}

test('a getter that throws is the cause of the error', () => {
  const cause = new Error('no configuration')
  const settings = {
    get host() {
      throw cause
    },
  }

  assert.throws(() => toSource(settings), { name: 'TypeError', cause })
})

test('a family beside the URL of sentinels counts for them', () => {
  const { sentinels } = settingsOf({ url: 'redis+sentinel://one?name=mine', family: 4 })

  assert.equal(sentinels.addresses[0].family, 4)
})
