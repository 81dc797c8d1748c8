'use strict'

// Ways to pass a client that come from other lock libraries, frameworks and the guides of managed services.

const assert = require('node:assert/strict')
const { channel } = require('node:diagnostics_channel')
const net = require('node:net')
const { test } = require('node:test')
const distLock = require('../..')
const { toSource } = require('../../lib/config/source.js')
const { clientKinds } = require('../support/clients.js')
const { managerFor } = require('../support/manager.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis()
const kindOf = (name) => clientKinds.find((kind) => kind.name === name)

test('a list with a single server supports the queue, fencing tokens and permits', async (t) => {
  for (const server of [redis.url, kindOf('ioredis-5').open(t, { port: redis.port }), 'memory:']) {
    const locks = managerFor(t, [server])

    assert.deepEqual(await locks.info(), { mode: 'queue' })
    assert.equal(await locks.request('a', (lock) => typeof lock.fencingToken), 'number')
    assert.equal(await locks.request('a', { permits: 2 }, () => 'granted'), 'granted')
  }
})

test('a list with a single name works in polling mode and returns a multi-lock', async (t) => {
  const limited = await startRedis(t, { users: { app: 'on >pw ~lock:* +@all' } })
  const polling = { host: limited.host, port: limited.port, username: 'app', password: 'pw' }
  for (const source of [['memory:a', 'memory:b', 'memory:c'], polling]) {
    const locks = managerFor(t, source)
    assert.equal((await locks.info()).mode, 'classic')
    for (const inTurn of [false, true]) {
      const all = await locks.acquire(['a'], { owner: 'ada', inTurn })

      assert.deepEqual([all.resource, all.key, all.acquiredOnAttempt], [['a'], ['lock:a'], 1])
      assert.equal((await locks.getAcquiredLock('a')).id, all.locks[0].id)
      assert.equal(await locks.acquire(['a'], { timeout: 0, inTurn }), false)
      assert.equal(await all.release(), true)
    }
  }
})

test('a @keyv/redis store is rejected with the name of the property to pass instead', async (t) => {
  class Store {
    _client = kindOf('redis-5').open(t, { port: redis.port })
    get client() {
      return this._client
    }
    getSlotMaster() {}
    disconnect() {}
  }
  const store = new Store()

  assert.throws(() => distLock(store), { name: 'TypeError', message: /`client`/ })
  assert.equal(await managerFor(t, store.client).request('a', () => 'granted'), 'granted')
})

test('the error for a Sentinel that was passed as a server names the URL that works', async (t) => {
  const config = `sentinel monitor mymaster ${redis.host} ${redis.port} 1\n`
  const { host, port } = await startRedis(t, { config, args: ['--sentinel'] })

  const error = await managerFor(t, { host, port })
    .acquire('a')
    .catch((error) => error)

  assert.equal(error.code, 'ERR_LOCK_UNSUPPORTED')
  const [url] = /redis\+sentinel:\S+/.exec(error.message)
  const locks = managerFor(t, url.replace('host:port', `${host}:${port}`))
  assert.equal(await locks.request('a', () => 'granted'), 'granted')
})

/** As in the quickstart of Azure Managed Redis. */
function toHostName(address) {
  const [host, port] = address.split(':')
  return { host: net.isIP(host) ? 'localhost' : host, port: Number(port) }
}

function clusterWith(nodeAddressMap, socket = { tls: true }) {
  const rootNodes = [{ socket: { host: 'localhost', port: 1 } }]
  return require('redis-5').createCluster({ rootNodes, defaults: { socket }, nodeAddressMap })
}

test("a function that maps every node to the Cluster's host name becomes the TLS servername", (t) => {
  const options = { lazyConnect: true, natMap: toHostName, redisOptions: { tls: {} } }
  const ioredis = new (require('ioredis-5').Cluster)(['localhost:1'], options)
  t.after(() => ioredis.disconnect())
  const settings = { cluster: ['localhost:1'], tls: true, natMap: toHostName }

  for (const source of [clusterWith(toHostName), ioredis, settings]) {
    const { tls, cluster } = toSource(source).settings()
    assert.deepEqual([tls.servername, tls.rejectUnauthorized], ['localhost', true])
    assert.equal(cluster.natMap, undefined)
  }
  const named = clusterWith(toHostName, { tls: true, servername: 'named' })
  assert.equal(toSource(named).settings().tls.servername, 'named')
})

test('any other address function is refused with both alternatives', () => {
  for (const client of [
    clusterWith(toHostName, {}),
    clusterWith(() => ({ host: 'localhost', port: 7000 })),
    clusterWith((address) => ({ ...toHostName(address), host: 'elsewhere' })),
    clusterWith(() => undefined),
  ]) {
    assert.throws(() => distLock(client), {
      name: 'TypeError',
      message: /object.*`nodeAddressMap`.*servername/,
    })
  }
})

for (const kind of clientKinds.filter(({ name }) => /^redis-[56]/.test(name))) {
  test(`${kind.name}: its database is detected without a failed or published command`, async (t) => {
    const client = kind.open(t, { port: redis.port })
    await client.connect()
    await client.select(4)
    await client.close()
    const sent = t.mock.method(client._self, 'sendCommand')
    const traced = t.mock.fn(({ command }) => command)
    const commands = channel('tracing:node-redis:command:start')
    commands.subscribe(traced)
    t.after(() => commands.unsubscribe(traced))

    const source = toSource(client)
    assert.equal(source.settings().db, 4)
    await client.connect()
    assert.equal(source.settings().db, 4)

    await Promise.all(sent.mock.calls.map(({ result }) => result))
    await client.echo('the program')
    assert.deepEqual(
      traced.mock.calls.map(({ result }) => result),
      ['ECHO'],
    )
  })
}
