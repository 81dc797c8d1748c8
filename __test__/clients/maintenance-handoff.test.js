'use strict'

// Smart client handoffs: before maintenance, Redis Cloud sends `MOVING`, and the client moves to one node's address. The
// next handoff retires that address, whereas the database's name keeps working. Proxies stand in for the service.

const assert = require('node:assert/strict')
const { setDefaultResultOrder } = require('node:dns')
const { once } = require('node:events')
const { describe, test } = require('node:test')
const distLock = require('../..')
const { addressAfterHandoff } = require('../../lib/config/clients/maintenance.js')
const { toSource } = require('../../lib/config/source.js')
const { certificates } = require('../support/certificates.js')
const { clientKinds } = require('../support/clients.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { queued } = require('../support/queue.js')
const { sharedRedis } = require('../support/redis.js')

// The proxies listen on IPv4 only, and Node 18 tries only the first address of `localhost`.
setDefaultResultOrder('ipv4first')

const redis = sharedRedis()

/** Starts the endpoint behind the database's name, and those of two nodes. */
async function startEndpoints(t) {
  await redis.started
  return Promise.all([1, 2, 3].map(() => startProxy(t, redis)))
}

/** Moves the clients of one endpoint to another, and then closes the old endpoint's connections. */
async function handOff(from, to, host = '127.0.0.1') {
  const count = from.resp3Connections
  from.push('MOVING', 1, 15, `${host}:${to.port}`)
  await eventually(() => from.resp3Connections === 0 && to.resp3Connections === count, 'handoff')
  from.hangUp()
}

function addressOf(client) {
  const { host, port } = toSource(client).settings()
  return `${host}:${port}`
}

const CLIENTS = [
  ['ioredis-6', 'host and port', (host, port) => ({ host, port })],
  ['redis-5', 'a URL', (host, port) => ({ url: `redis://${host}:${port}`, RESP: 3 })],
  ['redis-6', 'a URL', (host, port) => ({ url: `redis://${host}:${port}` })],
  ['redis-6', 'host and port', (host, port) => ({ host, port })],
]

for (const [name, form, settingsFor] of CLIENTS) {
  const kind = clientKinds.find((one) => one.name === name)
  const open = (t, host, { port }) => kind.open(t, settingsFor(host, port))
  const connect = async (...args) => {
    const client = open(...args)
    await kind.ready(client)
    return client
  }

  describe(`${name} with ${form}`, { skip: !kind, concurrency: true }, () => {
    test('a held lock and a waiter survive two handoffs', async (t) => {
      const [database, first, second] = await startEndpoints(t)
      const client = await connect(t, 'localhost', database)
      const locks = managerFor(t, client, { autoExtend: true })
      const resource = `${name} ${form}`
      const early = await locks.acquire(`${resource} early`)
      await handOff(database, first)
      const held = await locks.acquire(resource)
      const waiting = locks.acquire(resource)
      await queued(redis, 1, resource)

      first.refuse()
      await handOff(first, second)

      assert.equal(await client.ping(), 'PONG')
      for (const lock of [early, held]) {
        assert.equal(await lock.extend(30_000), true)
        assert.equal(await lock.release(), true)
      }
      assert.equal(await (await waiting).release(), true)
    })

    test('the name is kept even if no call preceded the handoff', async (t) => {
      const [database, first] = await startEndpoints(t)
      const client = open(t, 'localhost', database)
      distLock(client)
      await kind.ready(client)

      await handOff(database, first)

      assert.equal(addressOf(client), `localhost:${database.port}`)
    })

    for (const [from, to] of [
      ['127.0.0.1', '127.0.0.1'],
      ['127.0.0.1', 'localhost'],
      ['localhost', 'localhost'],
    ]) {
      test(`a handoff from ${from} to ${to} is followed`, async (t) => {
        const [first, second] = await startEndpoints(t)
        const client = await connect(t, from, first)
        distLock(client)

        await handOff(first, second, to)

        assert.equal(addressOf(client), `${to}:${second.port}`)
      })
    }

    test('a client that moved before distLock() is followed, and so is its duplicate', async (t) => {
      const [database, first, second] = await startEndpoints(t)
      const client = await connect(t, 'localhost', database)
      await handOff(database, first)
      const duplicate = client.duplicate()
      t.after(() => kind.close(duplicate))
      await kind.ready(duplicate)
      const addresses = () => [client, duplicate].map(addressOf)
      assert.deepEqual(addresses(), Array(2).fill(`127.0.0.1:${first.port}`))

      await handOff(first, second)

      assert.deepEqual(addresses(), Array(2).fill(`127.0.0.1:${second.port}`))
    })

    test('a new certificate and password are followed after a handoff', async (t) => {
      const [database, first] = await startEndpoints(t)
      const client = await connect(t, 'localhost', database)
      const source = toSource(client)
      await handOff(database, first)
      assert.equal(source.settings().tls, undefined)

      const { options } = client
      const { cert, key } = certificates().client
      options.password = 'rotated'
      if (name === 'ioredis-6') options.tls = { cert, key }
      else options.socket = { ...options.socket, tls: true, cert, key }
      options.url &&= options.url.replace('redis:', 'rediss:')

      const { password, tls } = source.settings()
      assert.equal(password, 'rotated')
      assert.equal(String(tls.cert).trim(), String(cert).trim())
      assert.equal(addressOf(client), `localhost:${database.port}`)
    })
  })
}

const ioredis = clientKinds.find(({ name }) => name === 'ioredis-6')

/** Sends an ioredis client's next connection elsewhere, and replaces its options object. */
function redirect(client, address) {
  client.options = { ...client.options, ...address }
  Object.assign(client.connector.options, address)
}

describe('ioredis-6 whose options are changed', { skip: !ioredis }, () => {
  test('an IP address that the program sets is followed', async (t) => {
    const client = ioredis.open(t, { host: 'localhost', port: 1, lazyConnect: true })
    distLock(client)

    Object.assign(client.options, { host: '127.0.0.1', port: 2 })
    assert.equal(addressOf(client), '127.0.0.1:2')

    redirect(client, { host: '127.0.0.1', port: 3 })
    assert.equal(addressOf(client), '127.0.0.1:3')
  })

  test('a reconnect after a handoff keeps the name, unless the program has set another', async (t) => {
    const [database, first, other] = await startEndpoints(t)
    const client = ioredis.open(t, { host: 'localhost', port: database.port })
    distLock(client)
    await ioredis.ready(client)
    const reconnect = () => (first.hangUp(), once(client, 'ready'))
    await handOff(database, first)
    await reconnect()
    assert.equal(addressOf(client), `localhost:${database.port}`)

    redirect(client, { host: 'localhost', port: other.port })
    await reconnect()
    await handOff(other, first)

    assert.equal(addressOf(client), `localhost:${other.port}`)
  })

  test('a handoff keeps the address of the last connection, not the initial one', async (t) => {
    const [initial, database, first] = await startEndpoints(t)
    const client = ioredis.open(t, { host: 'localhost', port: initial.port, lazyConnect: true })
    distLock(client)
    client.options.port = database.port
    await client.connect()

    await handOff(database, first)

    assert.equal(addressOf(client), `localhost:${database.port}`)
  })
})

for (const name of ['ioredis-4', 'ioredis-5', 'ioredis-6', 'iovalkey-0.4']) {
  const kind = clientKinds.find((one) => one.name === name)

  test(
    `${name} is followed from a name to an IP address with a new connector`,
    { skip: !kind },
    async (t) => {
      const [first, second] = await startEndpoints(t)
      const client = kind.open(t, { host: 'localhost', port: first.port })
      distLock(client)
      await kind.ready(client)

      Object.assign(client.options, { host: '127.0.0.1', port: second.port })
      client.connector = new client.connector.constructor(client.options)
      first.hangUp()
      await new Promise((resolve) => client.once('ready', resolve))

      assert.equal(addressOf(client), `127.0.0.1:${second.port}`)
    },
  )
}

test('neither an IPv6 address nor a missing host is taken for a name', () => {
  const target = { host: '127.0.0.1', port: 7001 }

  for (const host of ['::1', '[::1]', '', undefined]) {
    assert.equal(addressAfterHandoff({ host, port: 7000 }, target), target)
  }
})

test('redis-4, which has no handoffs, is followed from a name to an IP address', () => {
  const client = require('redis-4').createClient({ socket: { host: 'localhost', port: 7000 } })
  distLock(client)

  client.options.socket.host = '127.0.0.1'

  assert.equal(addressOf(client), '127.0.0.1:7000')
})
