'use strict'

// Routine events on managed services, behind gateways that word their errors as those services do.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { inspect } = require('node:util')
const Redis = require('ioredis-5')
const { keySlot } = require('../../lib/binding/native.js')
const { startCluster } = require('../support/cluster.js')
const { startGateway } = require('../support/gateway.js')
const { managerFor } = require('../support/manager.js')
const { eventually, failure } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')

const IAM_OUTAGE = 'ERR IAM Authentication service is not available.'
/** With this, a call that retries cannot end within a test. */
const PATIENT = { connectTimeout: 600_000, ttl: 600_000 }

/** Starts a gateway that checks logins. Its `refusal(password)` returns an error, or nothing. */
async function startLoginService(t, server, refusal = () => {}) {
  const service = { refusal, refused: 0 }
  const { port } = await startGateway(t, server, (words) => {
    if (words[0] !== 'AUTH') return undefined
    const error = service.refusal(words.at(-1))
    if (error) service.refused += 1
    return error || ['PING']
  })
  const disconnect = () => server.command('CLIENT', 'KILL', 'TYPE', 'normal')
  return Object.assign(service, { address: { host: '127.0.0.1', port }, disconnect })
}

function clientOf(t, { address }, password) {
  const client = new Redis({ ...address, username: 'app', password, lazyConnect: true })
  t.after(() => client.disconnect())
  return client
}

describe('logins', () => {
  for (const expired of ['ERR WRONGPASS invalid username-password pair', 'ERR token expired']) {
    test(`a held lock follows its client's new token after '${expired}'`, async (t) => {
      const service = await startLoginService(t, await startRedis(t))
      const client = clientOf(t, service, 'token-1')
      const held = await managerFor(t, client).acquire('a')

      client.options.password = 'token-2'
      service.refusal = (password) => password !== 'token-2' && expired
      await service.disconnect()

      assert.equal(await held.extend(60_000), true)
      assert.ok(service.refused > 0)
    })
  }

  test('an outage is transient although the initial token has expired meanwhile', async (t) => {
    const service = await startLoginService(t, await startRedis(t))
    const client = clientOf(t, service, 'token-1')
    const held = await managerFor(t, client).acquire('a')
    const expired = (password) => password !== 'token-2' && 'WRONGPASS invalid password'
    client.options.password = 'token-2'
    service.refusal = expired
    await service.disconnect()
    await held.extend(60_000)

    service.refusal = (password) => expired(password) || (service.refused < 8 && IAM_OUTAGE)
    await service.disconnect()

    assert.equal(await held.extend(60_000), true)
    assert.ok(service.refused >= 8)
  })

  const LOGINS = {
    'a fixed password': { password: 'token-1' },
    'a provider': { credentials: async () => ({ username: 'app', password: 'token-1' }) },
  }
  for (const [name, login] of Object.entries(LOGINS)) {
    test(`with ${name}, lead warns of a login outage and outlasts it`, async (t) => {
      const service = await startLoginService(t, await startRedis(t), () => IAM_OUTAGE)
      const locks = managerFor(t, { ...service.address, ...login }, { connectTimeout: 1000 })
      const onWarning = ({ code, message }) => {
        if (code === 'DIST_LOCK_CAMPAIGN_FAILED' && message.includes(name))
          service.refusal = () => {}
      }
      process.on('warning', onWarning)
      t.after(() => process.off('warning', onWarning))

      assert.equal(await locks.lead(name, () => 'elected'), 'elected')
      assert.ok(service.refused > 0)
    })
  }

  test('in a Cluster, discovery and held locks outlast a login outage', async (t) => {
    const cluster = await startCluster(t)
    const services = await Promise.all(cluster.nodes.map((node) => startLoginService(t, node)))
    const natMap = Object.fromEntries(
      cluster.nodes.map(({ host, port }, at) => [`${host}:${port}`, services[at].address]),
    )
    const refuseBriefly = (service) => {
      service.refused = 0
      service.refusal = () => service.refused < 3 && IAM_OUTAGE
      return service.disconnect()
    }
    const source = { cluster: services.map(({ address }) => address), natMap, password: 'token-1' }
    const locks = managerFor(t, source, PATIENT)

    await Promise.all(services.map(refuseBriefly))
    const held = await locks.acquire('a')
    await Promise.all(services.map(refuseBriefly))

    assert.equal(await held.extend(60_000), true)
    assert.ok(services.some(({ refused }) => refused === 3))
  })

  for (const [refusal, password = 'token-1'] of [
    ['ERR WRONGPASS invalid username-password pair'],
    ['ERR WRONGPASS invalid token token-1'],
    ['ERR Invalid password'],
    ['ERR invalid password', 'pass'],
    ["ERR wrong number of arguments for 'auth' command"],
    ["ERR unknown command 'AUTH', with args beginning with: 'token-1'"],
  ]) {
    test(`'${refusal}' fails at once`, async (t) => {
      const { address } = await startLoginService(t, await startRedis(t), () => refusal)
      const locks = managerFor(t, { ...address, password }, PATIENT)

      const error = await failure(locks.acquire('a'), 1000)

      assert.equal(error.code, 'ERR_LOCK_REDIS')
      assert.doesNotMatch(inspect(error), /token-1/)
    })
  }

  test('a password that a transient error echoes is redacted', async (t) => {
    const echo = (password) => `ERR cannot verify ${password} now`
    const service = await startLoginService(t, await startRedis(t), echo)
    const source = { ...service.address, password: 'token-1' }

    const error = await failure(managerFor(t, source, { connectTimeout: 1500 }).acquire('a'), 1500)

    assert.ok(service.refused > 1)
    assert.doesNotMatch(inspect(error), /token-1/)
  })
})

describe('a service that starts to reject keys of different slots', () => {
  /** Starts a gateway that rejects a script if `rejects(keys)`. */
  async function startShardingService(t) {
    const service = { rejects: () => false }
    const gateway = await startGateway(t, await startRedis(t), ([name, , count, ...rest]) => {
      if (!name.startsWith('EVAL') || !service.rejects(rest.slice(0, count))) return undefined
      return "CROSSSLOT Keys in request don't hash to the same slot"
    })
    return Object.assign(service, gateway)
  }

  test('is probed again, and no call fails', async (t) => {
    const service = await startShardingService(t)
    const locks = managerFor(t, service.url)
    const [held, contended] = await Promise.all([locks.acquire('a'), locks.acquire('b')])
    const waiting = locks.request('b', () => 'served')
    await eventually(async () => (await locks.query()).pending.length > 0, 'the request waits')

    service.rejects = (keys) => new Set(keys.map(keySlot)).size > 1
    const calls = [held.extend(60_000), contended.release(), locks.request('c', () => 'new')]

    assert.deepEqual(await Promise.all([...calls, waiting]), [true, true, 'new', 'served'])
  })

  test('causes one reconnect if the probe finds no sharding', async (t) => {
    const service = await startShardingService(t)
    const locks = managerFor(t, service.url, PATIENT)
    // A request also opens the Pub/Sub connection, which would otherwise be counted later.
    await locks.request('a', () => {})
    const connections = () => service.seen.filter((name) => name === 'CLIENT').length
    const before = connections()
    service.rejects = (keys) => keys.includes('lock:b')

    for (let call = 0; call < 5; call++) {
      await assert.rejects(locks.acquire('b'), { code: 'ERR_LOCK_REDIS', redisCode: 'CROSSSLOT' })
    }

    assert.equal(connections(), before + 1)
  })
})
