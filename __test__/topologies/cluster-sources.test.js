'use strict'

// The sources for a Cluster manager: settings, URLs and Cluster clients.
//
// Known limits that do not affect safety:
// - A `natMap` or `nodeAddressMap` function is rejected, unless it only substitutes the TLS host name, as for
//   Azure Managed Redis.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { after, before, test } = require('node:test')
const distLock = require('../..')
const { toSource } = require('../../lib/config/source.js')
const { allClientKinds, clientKinds, openIoredisCluster } = require('../support/clients.js')
const { certificates } = require('../support/certificates.js')
const { startCluster } = require('../support/cluster.js')
const { eventually } = require('../support/outcome.js')
const { freePort } = require('../support/redis.js')

const PASSWORD = 'of the Cluster'
const NODES = [
  { host: 'one', port: 7000 },
  { host: 'two', port: 6379 },
]
const settingsOf = (input) => {
  const { cluster, ...settings } = toSource(input).settings()
  return {
    ...settings,
    cluster: { ...cluster, ...(cluster?.natMap && { natMap: { ...cluster.natMap } }) },
  }
}
const refusal = (input) => {
  try {
    toSource(input)
  } catch (error) {
    assert.equal(error.name, 'TypeError')
    return error.message
  }
  assert.fail('it was accepted')
}

let cluster
const starting = startCluster({ after }, { password: PASSWORD })
before(async () => (cluster = await starting))

/** Acquires and releases a lock on each node. */
async function worksOnAll(locks, prefix = 'lock:') {
  const names = await cluster.namesOn(cluster.primaries, prefix)
  const held = await Promise.all(names.map((name) => locks.acquire(name)))
  const keys = names.map((name) => `${prefix}${name}`).sort()
  assert.deepEqual(await cluster.lockKeys(), keys)
  assert.ok((await Promise.all(held.map((lock) => lock.release()))).every(Boolean))
}

for (const [what, nodes] of Object.entries({
  settings: NODES,
  strings: ['one:7000', 'two'],
  'strings with spaces': 'one:7000, two'.split(','),
  URLs: ['redis://one:7000', new URL('valkey://two')],
})) {
  test(`nodes can be specified as ${what}`, () => {
    assert.deepEqual(settingsOf({ cluster: nodes }), { cluster: { addresses: NODES }, db: 0 })
  })
}

test('a node can be a port number or a numeric string', () => {
  assert.deepEqual(settingsOf({ cluster: ['7000'] }), settingsOf({ cluster: [7000] }))
})

for (const scheme of ['redis+cluster', 'valkey+cluster', 'rediss+cluster', 'valkeys+cluster']) {
  test(`a ${scheme}: URL lists the seed nodes`, () => {
    const settings = settingsOf(`${scheme}://ada:p%40@one:7000,two?family=4`)

    const { tls, ...others } = settings
    assert.deepEqual(others, {
      cluster: { addresses: NODES.map((node) => ({ ...node, family: 4 })) },
      db: 0,
      username: 'ada',
      password: 'p@',
    })
    assert.equal(tls !== undefined, /^(rediss|valkeys)/.test(scheme))
  })
}

test('a node without a host defaults to localhost', () => {
  const { cluster } = settingsOf({ cluster: [{ port: 7000 }, {}] })

  const ports = [7000, 6379]
  assert.deepEqual(
    cluster.addresses,
    ports.map((port) => ({ host: 'localhost', port })),
  )
})

test('credentials and TLS of one node apply to all nodes', () => {
  const own = { host: 'one', port: 7000, username: 'ada', password: 'pw' }
  assert.deepEqual(settingsOf({ cluster: [own, 'two'] }), {
    cluster: { addresses: NODES },
    db: 0,
    username: 'ada',
    password: 'pw',
  })
  assert.equal(settingsOf({ cluster: [own], password: 'other' }).password, 'other')
  assert.equal(settingsOf({ cluster: [own], password: 'other' }).username, undefined)
  assert.ok(settingsOf({ cluster: ['rediss://one'] }).tls)
})

test('a username and a password from different places are combined', async () => {
  const [rootNodes, ada] = [[{ url: 'redis://one' }], { username: 'ada' }]
  for (const source of [
    { cluster: ['redis://ada@one'], password: 'pw' },
    { cluster: ['redis://ada@one'], password: () => 'pw' },
    { cluster: ['redis://:pw@one'], ...ada },
    { rootNodes, defaults: ada, password: () => 'pw' },
    { rootNodes, defaults: ada, credentials: () => ({ ...ada, password: 'pw' }) },
    { rootNodes, defaults: { password: 'pw' }, ...ada },
  ]) {
    const settings = settingsOf(source)

    const { username, password } = (await settings.credentials?.()) ?? settings

    assert.deepEqual([username, password], ['ada', 'pw'])
  }
})

test('a rediss: node enables TLS with its socket options, unless `tls` is false', () => {
  const rootNodes = [{ url: 'rediss://one', socket: { servername: 'two' } }]

  assert.equal(settingsOf({ rootNodes }).tls.servername, 'two')
  assert.equal(settingsOf({ cluster: ['rediss://one'], tls: false }).tls, undefined)
})

test('a username without a password is used even if only one node has it', () => {
  assert.equal(settingsOf({ cluster: ['redis://ada@one'] }).username, 'ada')
})

for (const [source, message] of [
  [{ cluster: [] }, /`cluster`.*list.*array/],
  [{ cluster: 'redis://one' }, /`cluster`.*list.*string/],
  [{ cluster: [null] }, /node.*`cluster`.*null/],
  [{ cluster: ['unix:///run/redis.sock'] }, /node.*`cluster`/],
  [{ cluster: NODES, db: -1 }, /`db`.*-1/],
  [{ cluster: NODES, host: 'one' }, /`host` (or|and) `cluster`/],
  [{ cluster: NODES, nodes: 1 }, /`nodes`/],
  [{ cluster: NODES, natMap: () => {} }, /`natMap`.*object/],
  [{ cluster: NODES, natMap: { one: 'two' } }, /`natMap`.*object/],
  ['redis+cluster://', /no host|host is missing/],
  ['redis+cluster://one:x', /parse/],
]) {
  test(`rejects the source ${typeof source === 'string' ? source : JSON.stringify(source)}`, () => {
    assert.match(refusal(source), message)
  })
}

test('settings and URLs discover all nodes from a seed', async () => {
  const { host, port } = cluster.primaries[1]
  const settings = { cluster: [{ host, port }], password: PASSWORD, keyPrefix: 'all:' }

  await worksOnAll(distLock(settings), 'all:lock:')
  const [login, nobody] = [encodeURIComponent(PASSWORD), await freePort()]
  await worksOnAll(distLock(`redis+cluster://:${login}@127.0.0.1:${nobody},${host}:${port}`))
})

test('a wrong password is reported without being shown', async () => {
  const locks = distLock({ ...cluster.source, password: 'a wrong one' })

  await assert.rejects(locks.acquire('a'), ({ code, redisCode, message }) => {
    assert.deepEqual([code, redisCode], ['ERR_LOCK_REDIS', 'WRONGPASS'])
    assert.doesNotMatch(message, /a wrong one/)
    return true
  })
})

test('node addresses are translated by natMap', async () => {
  const [first, ...others] = cluster.primaries
  const to = (node) => ({ host: 'localhost', port: node.port })
  const natMap = Object.fromEntries(others.map((node) => [`${node.host}:${node.port}`, to(node)]))
  const nowhere = { host: '127.0.0.1', port: await freePort() }
  const wrong = Object.fromEntries(others.map((node) => [`${node.host}:${node.port}`, nowhere]))
  const manager = (natMap) =>
    distLock({ cluster: [to(first)], natMap, password: PASSWORD }, { connectTimeout: 1500 })

  await worksOnAll(manager(natMap))
  const [name] = await cluster.namesOn(others)
  await assert.rejects(manager(wrong).acquire(name), { code: 'ERR_LOCK_UNREACHABLE' })
})

test('TLS verifies each node under the hostname that it announces', async (t) => {
  const { ca, client } = certificates()
  const args = ['--tls-cluster', 'yes', '--cluster-announce-hostname', 'localhost']
  args.push('--cluster-preferred-endpoint-type', 'hostname')
  args.push('--tls-client-cert-file', client.certFile, '--tls-client-key-file', client.keyFile)
  const encrypted = await startCluster(t, { tls: true, args })
  const ports = encrypted.primaries.map(({ tlsPort }) => tlsPort)
  const source = { cluster: [`rediss://localhost:${ports[0]}`], tls: { ca: ca.cert } }
  const names = await encrypted.namesOn(encrypted.primaries)

  const locks = distLock(source)
  const held = await Promise.all(names.map((name) => locks.acquire(name)))

  assert.equal((await encrypted.lockKeys()).length, 3)
  assert.ok((await Promise.all(held.map((lock) => lock.release()))).every(Boolean))
  const untrusted = distLock({ cluster: source.cluster })
  await assert.rejects(untrusted.acquire('a'), { code: 'ERR_LOCK_UNREACHABLE' })
})

for (const name of ['ioredis-3', 'ioredis-4', 'ioredis-5', 'ioredis-6', 'iovalkey-0.4']) {
  if (!clientKinds.some((kind) => kind.name === name)) continue
  test(`${name}: a manager uses a Cluster client's settings, and closes and reopens with it`, async (t) => {
    const { cluster: nodes } = cluster.source
    const client = openIoredisCluster(t, name, nodes, {
      keyPrefix: 'mine:',
      redisOptions: { password: PASSWORD },
      scaleReads: 'slave',
      lazyConnect: true,
    })
    client.on('error', () => {})
    const locks = distLock(client)

    await worksOnAll(locks, 'mine:lock:')
    client.disconnect()
    await assert.rejects(locks.acquire('a'), { code: 'ERR_LOCK_CLOSED' })

    const connected = client.connect()
    assert.equal(await (await locks.acquire('a')).release(), true)
    await connected
  })

  test(`${name}: no lock is renewed after a Cluster client was closed while it reconnected`, async (t) => {
    const options = { redisOptions: { password: PASSWORD }, clusterRetryStrategy: () => 60_000 }
    const closeBy = async (way) => {
      const client = openIoredisCluster(t, name, cluster.source.cluster, options)
      await once(client, 'ready')
      const lock = await distLock(client).acquire(name + way, { ttl: 500, autoExtend: true })
      const lost = once(client, 'reconnecting')
      client.disconnect(true)
      await lost

      await client[way]()

      await eventually(() => lock.state === 'lost', `it expires after ${way}()`)
    }
    await Promise.all(['disconnect', 'quit'].map(closeBy))
    await eventually(async () => (await cluster.lockKeys()).length === 0, 'the locks are free')
  })

  test(`${name}: a key prefix in redisOptions applies`, (t) => {
    const redisOptions = { password: PASSWORD, keyPrefix: 'mine:' }
    const client = openIoredisCluster(t, name, cluster.source.cluster, {
      redisOptions,
      lazyConnect: true,
    })

    assert.equal(toSource(client).prefix(), 'mine:')
  })

  test(`${name}: natMap is honoured, and unsupported options are rejected`, (t) => {
    const open = (options) => {
      const client = openIoredisCluster(t, name, NODES, { lazyConnect: true, ...options })
      client.on('error', () => {})
      return client
    }
    const natMap = { '10.0.0.1:6379': { host: 'one', port: 7000 } }

    assert.deepEqual(settingsOf(open({ natMap })).cluster, { addresses: NODES, natMap })
    assert.match(refusal(open({ useSRVRecords: true })), /`useSRVRecords`/)
    assert.match(refusal(open({ natMap: () => {} })), /`natMap`.*object/)
    const redisOptions = { Connector: class {} }
    assert.match(refusal(open({ redisOptions })), /`Connector`/)
  })

  test(`${name}: a node's own options take precedence over redisOptions`, (t) => {
    const redisOptions = { username: 'eve', password: 'stale', tls: { ca: certificates().ca.cert } }
    const login = ({ username, password }) => [username, password]
    const open = (...nodes) => {
      const client = openIoredisCluster(t, name, nodes, { lazyConnect: true, redisOptions })
      client.on('error', () => {})
      return settingsOf(client)
    }

    assert.deepEqual(login(open(NODES[0])), ['eve', 'stale'])
    assert.deepEqual(login(open({ ...NODES[0], username: 'ada', password: 'pw' })), ['ada', 'pw'])
    assert.deepEqual(login(open({ ...NODES[0], password: 'pw' })), ['eve', 'pw'])
    // In ioredis 4, a URL without a username does not select the default user.
    const user = name === 'ioredis-4' ? 'eve' : undefined
    assert.deepEqual(login(open('redis://:pw@one:7000')), [user, 'pw'])
    assert.deepEqual(login(open('redis://ada:pw@one:7000')), ['ada', 'pw'])
    assert.deepEqual(login(open({ ...NODES[0], password: 'pw' }, 'two:7001')), ['eve', 'pw'])
    assert.equal(open('rediss://one:7000').tls.ca.length, 1)
    assert.equal(open({ ...NODES[0], tls: { servername: 'two' } }).tls.servername, 'two')
  })
}

for (const name of ['redis-5', 'redis-6', 'redis-client-5', 'redis-client-6']) {
  if (!allClientKinds.some((kind) => kind.name === name)) continue
  const { createCluster } = require(name)

  test(`${name}: a manager uses a Cluster client's settings and closes with it`, async (t) => {
    const [first, second] = cluster.primaries
    const client = createCluster({
      rootNodes: [{ url: first.url }, { socket: { host: second.host, port: second.port } }],
      defaults: { password: PASSWORD },
      useReplicas: true,
    })
    client.on('error', () => {})
    t.after(() => client.isOpen && client.destroy())
    const locks = distLock(client)

    await worksOnAll(locks)
    await client.connect()
    await worksOnAll(locks)
    await client.close()
    await assert.rejects(locks.acquire('a'), { code: 'ERR_LOCK_CLOSED' })
  })

  test(`${name}: a cluster client that was opened and closed between two calls is closed`, async () => {
    const rootNodes = [{ url: cluster.primaries[0].url }]
    const client = createCluster({ rootNodes, defaults: { password: PASSWORD } })
    const source = toSource(client)

    await client.connect()
    await client.close()

    assert.equal(source.closed(), true)
  })

  test(`${name}: a lock is not renewed after the cluster client was closed`, async (t) => {
    const rootNodes = [{ url: cluster.primaries[0].url }]
    const client = createCluster({ rootNodes, defaults: { password: PASSWORD } })
    client.on('error', () => {})
    await client.connect()
    t.after(() => client.isOpen && client.destroy())
    const lock = await distLock(client).acquire('renewed', { ttl: 1000, autoExtend: true })

    await client.close()

    await eventually(async () => (await cluster.lockKeys()).length === 0, 'the lock expires')
    assert.equal(lock.state, 'lost')
  })

  test(`${name}: a credentials provider in \`defaults\` takes precedence over a password`, async () => {
    const credentials = async () => ({ username: 'ada', password: 'fresh' })
    const credentialsProvider = { type: 'async-credentials-provider', credentials }
    const defaults = Object.freeze({ username: 'eve', password: 'stale', credentialsProvider })

    const settings = settingsOf(createCluster({ rootNodes: [{ url: 'redis://one' }], defaults }))

    assert.equal(settings.username, undefined)
    assert.deepEqual(await settings.credentials(), await credentials())
  })

  test(`${name}: the port in \`defaults\` applies to nodes without one`, () => {
    const rootNodes = [{ url: 'redis://one:7001' }, { socket: { host: 'two' } }]

    const client = createCluster({ rootNodes, defaults: { socket: { port: 7000 } } })

    const ports = settingsOf(client).cluster.addresses.map(({ port }) => port)
    assert.deepEqual(ports, [7001, 7000])
  })

  test(`${name}: a Cluster client's options are read`, () => {
    const rootNodes = [{ url: 'rediss://ada:pw@one:7000' }, { socket: { host: 'two' } }]
    const nodeAddressMap = { 'there:6379': { host: 'two', port: 6379 } }
    const { tls, cluster, ...settings } = settingsOf(createCluster({ rootNodes, nodeAddressMap }))

    assert.deepEqual(settings, { db: 0, username: 'ada', password: 'pw' })
    assert.deepEqual(cluster, { addresses: NODES, natMap: { 'there:6379': NODES[1] } })
    assert.ok(tls)
    const socket = { ...NODES[0], lookup() {} }
    assert.match(refusal(createCluster({ rootNodes: [{ socket }] })), /`socket.lookup`/)
  })
}

for (const name of ['redis-4', 'redis-client-4']) {
  test(`${name}: a Cluster client, whose options are private, is rejected with an alternative`, () => {
    const client = require(name).createCluster({ rootNodes: [{ socket: NODES[0] }] })

    assert.match(refusal(client), /\{ cluster: \[/)
  })
}
