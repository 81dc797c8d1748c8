'use strict'

// Clients mutate their options, including objects shared with other clients. That must not redirect locks.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { toSource } = require('../../lib/config/source.js')
const { clientKinds } = require('../support/clients.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis()

const ONE = { host: 'one', port: 7000, db: 0 }
const settingsOf = (input) => ({ ...toSource(input).settings() })

for (const { name } of clientKinds.filter((kind) => /^redis-[456]$/.test(kind.name))) {
  const { createClient } = require(name)

  test(`${name}: locks use the client's server even if another client mutated their shared \`socket\``, async (t) => {
    const [socket, other] = [{}, await startRedis(t)]
    const client = createClient({ url: redis.url, socket })
    const source = toSource(client)
    createClient({ url: other.url, socket })
    const { port } = source.settings()

    await client.connect()

    const info = await client.info('server').finally(() => client.disconnect())
    assert.match(info, new RegExp(`tcp_port:${port}\\b`))
  })

  test(`${name}: a connected client's URL is used even if it was duplicated before distLock()`, async (t) => {
    const client = await createClient({ url: redis.url }).connect()
    t.after(() => client.disconnect())

    client.duplicate({ url: 'redis://two:7001' })

    assert.equal(settingsOf(client).port, redis.port)
  })

  test(`${name}: a duplicate with another URL does not move the locks of a client`, async (t) => {
    const { host, port } = redis
    for (const [options, url] of [
      [{ url: redis.url }, 'redis://two:7001'],
      [{ url: `redis://${host}`, socket: { port } }, 'redis://two:7001'],
      [{ socket: { host, port } }, 'rediss://two:7001'],
    ]) {
      const client = await createClient(options).connect()
      t.after(() => client.disconnect())
      const before = settingsOf(client)

      client.duplicate({ url })

      assert.deepEqual(settingsOf(client), before)
    }
  })

  test(`${name}: with both \`database\` and a URL, the effective database is known before connecting`, async (t) => {
    const client = createClient({ url: `${redis.url}/0`, database: 2 })
    const source = toSource(client)

    await client.connect()
    t.after(() => client.disconnect())

    assert.equal(source.settings().db, (await client.clientInfo()).db)
  })

  if (name === 'redis-4') continue

  test(`${name}: a client that is redirected for maintenance is tracked`, () => {
    const byUrl = createClient({ url: 'redis://old' })
    const bySocket = createClient({ socket: { host: 'old' } })
    const both = () => [byUrl, bySocket].map(settingsOf)
    both()

    byUrl.options.url = 'redis://one:7000'
    bySocket.options.socket = { host: 'one', port: 7000 }

    assert.deepEqual(both(), [ONE, ONE])
  })

  test(`${name}: a root node's URL is used even if another client mutated its \`socket\``, () => {
    const socket = {}
    const rootNodes = [{ url: 'redis://one:7000', socket }]

    createClient({ url: 'redis://two:7001', socket })

    const { cluster } = settingsOf(require(name).createCluster({ rootNodes }))
    assert.deepEqual(cluster.addresses, [{ host: 'one', port: 7000 }])
  })
}

test('redis-4: a client without a URL uses the `socket` address at the time it connects', async (t) => {
  const client = require('redis-4').createClient({ socket: { host: 'one' } })
  const source = toSource(client)
  source.settings()

  Object.assign(client.options.socket, { host: '127.0.0.1', port: redis.port })
  await client.connect()
  t.after(() => client.disconnect())

  assert.equal(source.settings().port, redis.port)
})

test('iovalkey: the address family of the current connection attempt is ignored', (t) => {
  const Valkey = require('iovalkey-0.4')
  const client = new Valkey({ host: 'localhost', port: redis.port }).on('error', () => {})
  t.after(() => client.disconnect())

  // iovalkey does this before every second attempt.
  client.options.family = 6

  assert.deepEqual(settingsOf(client), { host: 'localhost', port: redis.port, db: 0 })
  assert.equal(settingsOf(client.options).port, redis.port)
})
