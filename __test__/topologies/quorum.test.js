'use strict'

// Locks on a quorum of independent servers (Redlock). The algorithm itself is tested on a paused clock in
// tests/core/quorum.rs.
//
// Known limits that do not affect safety:
// - Each new list of clients stays in memory, with its listeners, while any of those clients lives. The
//   manager closes once the open clients are no longer a majority.
// - `getAcquiredLock` and `query` fail if their result depends on a server that does not respond.
// - If the majority depends on a missing server, a call takes up to three seconds longer, and may fail at its
//   deadline instead of returning false.
// - For a second after a lock was shortened, a longer `extend` does not show in `remaining`. It is then sent
//   again, so the lock lasts up to a second longer.
// - What remains of a lost lock on other servers can block the next holder until it is released or expires.
// - A repair without a reply can postpone repairs on other servers for a minute, or for a longer TTL.
// - A server that returns within a minute, or within the manager's longest TTL, receives up to 4,096 missed
//   releases. Rollbacks and releases on slow servers run in the background, so an exit leaves those keys to
//   expire.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { inspect } = require('node:util')
const { describe, test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const Redis = require('ioredis-5')
const distLock = require('../../index.js')
const { runChild } = require('../support/child.js')
const { waitForHolder } = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { TIMING_SLACK, eventually, failure } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { startRedis } = require('../support/redis.js')

const LIMITS = { connectTimeout: 4000, nodeTimeout: 1000 }

async function startServers(t, count = 3, options = {}) {
  return Promise.all(Array.from({ length: count }, () => startRedis(t, options)))
}

/** Creates a new manager for these servers. */
function manager(t, servers, options) {
  const urls = servers.map(({ url }) => url)
  return managerFor(t, urls, { ...LIMITS, ...options })
}

test('a release publishes nothing, because no other process needs to be notified', async (t) => {
  const servers = await startServers(t)
  const lock = await manager(t, servers).acquire('a')
  // A new connection publishes once, to check its permissions.
  await waitForHolder(servers, lock.id)
  const publishCounts = async () => {
    const stats = await Promise.all(servers.map((one) => one.command('INFO', 'commandstats')))
    return stats.map((text) => /cmdstat_publish:calls=(\d+)/.exec(text)?.[1])
  }
  const before = await publishCounts()

  await lock.release()
  await waitForHolder(servers, null)

  assert.deepEqual(await publishCounts(), before)
})

describe('the list of servers', () => {
  const THREE = ['memory:quorum-1', 'memory:quorum-2', 'memory:quorum-3']

  test('may have one server or an even number', async () => {
    for (const list of [THREE.slice(0, 1), THREE.slice(0, 2)]) {
      const lock = await distLock(list).acquire('a')
      assert.equal(await distLock(list).acquire('a', { maxRetries: 0 }), false)
      assert.equal(await lock.release(), true)
    }
  })

  test('supports everything except the queue and fencing tokens', async () => {
    const locks = distLock(THREE)
    const { mode, reason } = await locks.info()
    assert.equal(mode, 'classic')
    assert.match(reason, /independent servers.*queue/)

    const lock = await locks.acquire('a', { owner: 'ada', ttl: 5000 })
    assert.equal(lock.fencingToken, undefined)
    assert.equal(lock.state, 'held')
    assert.ok(lock.remaining > 3000)
    const seen = await locks.getAcquiredLock('a')
    assert.deepEqual([seen.id, seen.owner], [lock.id, 'ada'])
    assert.equal(await lock.extend(10000), true)
    assert.ok(lock.remaining > 8000)
    assert.equal(await lock.release(), true)
    assert.equal(await locks.getAcquiredLock('a'), null)
  })

  const refused = [
    [[], /`source`.*empty/],
    [['memory:a', 7], /`source\[1\]`.*\b7$/],
    [['memory:a', ['memory:b']], /`source\[1\]`/],
    [['memory:a', 'memory:a'], /`source`.*memory:a twice/],
    [['redis://:hush@a:7/1', { host: 'a', port: 7 }, 'redis://b'], / a:7 twice/],
    [['unix:///a', { path: '/a' }], / \/a twice/],
    [['redis+cluster://a:1,b:2', 'redis+cluster://c:3,a:1'], /Cluster.* a:1 twice/],
    [
      ['redis+sentinel://a:1,b:2/0?name=m', 'redis+sentinel://b:2,a:1/0?name=m'],
      /\bm\b.* b:2 twice/,
    ],
    [[{ host: 'a', keyPrefix: 'x:' }, 'redis://b'], /key prefix.*`source\[1\]`/],
    [Object.assign([], { 0: 'redis://a', 2: 'redis://b' }), /`source\[1\]`.*undefined/],
  ]
  for (const [list, message] of refused) {
    test(`is rejected if it is ${inspect(list).replace('hush', '…')}`, () => {
      assert.throws(
        () => distLock(list),
        (error) => {
          assert.match(error.message, message)
          assert.doesNotMatch(inspect(error), /hush/)
          return error instanceof TypeError
        },
      )
    })
  }

  test('rejects an invalid `nodeTimeout`', async () => {
    const refusal = (nodeTimeout) => failure(distLock(THREE, { nodeTimeout }).acquire('a'), 0)
    assert.match((await refusal('1s')).message, /`nodeTimeout`.*number/)
    assert.match((await refusal(0)).message, /`nodeTimeout`.*\b1\b/)
  })
})

test('a lock is written to all servers and excludes a manager that uses only one of them', async (t) => {
  const servers = await startServers(t)
  const locks = manager(t, servers)
  const lock = await locks.acquire('a')
  await waitForHolder(servers, lock.id)
  const single = distLock(servers[0].url)
  t.after(() => single.close())

  assert.equal(await single.acquire('a', { maxRetries: 0 }), false)
  const waiting = single.acquire('a')
  assert.equal(await lock.release(), true)
  const singleLock = await waiting
  assert.ok(singleLock, 'the single-server waiter got the lock')
  await waitForHolder(servers.slice(1), null)

  const keys = () => Promise.all(servers.map((server) => server.lockKeys()))
  assert.deepEqual(await keys(), [['lock:a'], [], []])
  await singleLock.release()
})

test('locking tolerates one server at a time being killed, restarted empty or hung', async (t) => {
  const servers = await startServers(t)
  const locks = manager(t, servers)
  const isUsed = (server) => {
    const key = 'lock:b'
    return eventually(async () => {
      const lock = await locks.acquire('b')
      const id = await server.command('HGET', key, 'id')
      await lock.release()
      return id === lock.id
    }, 'a server that is back')
  }
  const timeWorkload = async () => {
    const started = performance.now()
    for (let number = 0; number < 20; number++) {
      const lock = await locks.acquire('a')
      assert.equal(await locks.acquire('a', { maxRetries: 0 }), false)
      assert.equal((await locks.getAcquiredLock('a')).id, lock.id)
      assert.equal(await lock.extend(20000), true)
      assert.equal(await lock.release(), true)
    }
    return performance.now() - started
  }
  // Far less than it would take if each call waited for the unresponsive server.
  const limit = 20 * LIMITS.nodeTimeout
  await timeWorkload()
  await servers[0].stop()
  assert.ok((await timeWorkload()) < limit, 'with one that is down')
  await servers[0].start()
  await isUsed(servers[0])

  await servers[1].pause()
  assert.ok((await timeWorkload()) < limit, 'with one that hangs')
  servers[1].resume()
  await isUsed(servers[1])

  await waitForHolder(servers, null)
})

test('a renewed lock survives a rolling restart, and keeps its owner', async (t) => {
  const servers = await startServers(t)
  const ttl = 3000
  const lock = await manager(t, servers).acquire('a', { ttl, autoExtend: true, owner: 'ada' })
  await waitForHolder(servers, lock.id)

  for (const server of servers) {
    await server.stop()
    await server.start()
    await waitForHolder(servers, lock.id)

    assert.equal(await server.command('HGET', 'lock:a', 'owner'), 'ada')
    const left = await server.command('PTTL', 'lock:a')
    assert.ok(left > 0 && left <= ttl, `${left} ms left`)
  }

  assert.equal(lock.signal.aborted, false)
  assert.equal(await manager(t, servers).acquire('a', { maxRetries: 0 }), false)
  assert.equal(await lock.release(), true)
  await waitForHolder(servers, null)
})

test('a lock is lost with its quorum, and the holder is notified in time', async (t) => {
  const servers = await startServers(t)
  const locks = manager(t, servers)
  const ttl = 2000
  const lock = await locks.acquire('a', { ttl, autoExtend: true })
  await waitForHolder(servers, lock.id)
  await servers[0].stop()
  await sleep(ttl + 200)
  assert.equal(lock.state, 'held')

  await servers[2].stop()
  const lost = performance.now()
  await once(lock.signal, 'abort')

  assert.equal(lock.signal.reason.code, 'ERR_LOCK_LOST')
  assert.ok(performance.now() - lost < ttl + TIMING_SLACK)
  assert.equal(lock.remaining, 0)
})

test('without a quorum, each call fails in time with the cause for each server', async (t) => {
  const servers = await startServers(t)
  const options = { connectTimeout: 500 }
  const urls = servers.map(({ url }) => url.replace('redis://', 'redis://:hush@'))
  const locks = managerFor(t, urls, { ...LIMITS, ...options })
  await servers[0].stop()
  await servers[1].stop()

  const error = await failure(locks.acquire('a'), 500)
  assert.match(error.code, /^ERR_LOCK_(UNREACHABLE|REDIS)$/)
  assert.doesNotMatch(inspect(error), /hush/)

  const plain = manager(t, servers, options)
  for (const call of [
    () => plain.acquire('a'),
    () => plain.releaseLock('a', 'some-id'),
    () => plain.extendLock('a', 'some-id', 1000),
    () => plain.getAcquiredLock('a'),
    () => plain.info(),
  ]) {
    const error = await failure(call(), 500 + LIMITS.nodeTimeout)
    assert.ok(error instanceof distLock.LockError)
    assert.match(error.code, /^ERR_LOCK_(UNREACHABLE|UNKNOWN)$/)
    for (const { port } of servers.slice(0, 2)) {
      assert.match(error.cause.message, new RegExp(`127.0.0.1:${port}: `))
    }
  }
  const controller = new AbortController()
  const waiting = plain.acquire('a', { signal: controller.signal })
  controller.abort(new Error('enough'))
  await assert.rejects(waiting, /enough/)
  await waitForHolder(servers.slice(2), null)
})

test('contending processes lose no update while one server restarts empty and another hangs', async (t) => {
  const servers = await startServers(t, 5)
  const counter = await startRedis(t)
  const names = ['first', 'second', 'third', 'fourth']
  const children = names.map((name) =>
    runChild(
      t,
      { urls: servers.map(({ url }) => url), counter: counter.url, name },
      async ({ distLock, send, waitFor, urls, counter, name }) => {
        const { setTimeout: sleep } = require('node:timers/promises')
        const Redis = require('ioredis-5')
        const redis = new Redis(counter)
        const locks = distLock(urls, { connectTimeout: 10000 })
        const stop = new AbortController()
        waitFor('stop').then(() => stop.abort())
        while (!stop.signal.aborted) {
          const lock = await locks.acquire('a', { ttl: 10000 })
          const value = Number(await redis.get('count'))
          await sleep(2)
          await redis.set('count', value + 1)
          // If too few servers reply in time, the lock expires with its TTL at the latest.
          const released = await lock.release().catch(({ code }) => code)
          if (released !== true && released !== 'ERR_LOCK_UNKNOWN') send('not released', released)
          await redis.incr(name)
          // Polling is unfair, so leave the other processes a gap.
          await sleep(2)
        }
        redis.disconnect()
      },
    ),
  )
  const turns = async () => (await counter.command('MGET', ...names)).map(Number)
  /** Waits until each process has released a lock that it requested after this call. */
  const eachHasTurn = async () => {
    const before = await turns()
    const isDone = async () => (await turns()).every((count, at) => count >= before[at] + 2)
    await eventually(isDone, 'a turn of each process', 30_000)
  }

  await eachHasTurn()
  // Redlock requires that a server without its data stays offline until its locks have ended.
  await servers[0].stop()
  await eachHasTurn()
  await servers[0].start()
  await servers[4].pause()
  await eachHasTurn()
  servers[4].resume()
  await eachHasTurn()
  for (const child of children) child.send('stop')

  for (const { code, messages, errors } of await Promise.all(children)) {
    assert.equal(code, 0, errors)
    assert.deepEqual(messages, [])
  }
  const total = (await turns()).reduce((sum, count) => sum + count)
  assert.equal(await counter.command('GET', 'count'), String(total))
})

test('a release succeeds even if the process is paused for longer than nodeTimeout', async (t) => {
  const servers = await startServers(t)
  const proxies = await Promise.all(servers.map((server) => startProxy(t, server)))
  const urls = proxies.map(({ url }) => url)
  const child = runChild(t, { urls }, async ({ distLock, send, waitFor, urls }) => {
    const locks = distLock(urls, { nodeTimeout: 1000 })
    const lock = await locks.acquire('a')
    send('held')
    await waitFor('release')
    send('released', await lock.release().catch(({ code }) => code))
    locks.close()
  })
  await child.waitFor('held')
  let sendReplies
  const reply = new Promise((resolve) => (sendReplies = resolve))
  for (const proxy of proxies) proxy.delay = { request: 0, reply }
  child.send('release')
  await waitForHolder(servers, null)
  await child.kill('SIGSTOP')
  sendReplies()
  await sleep(1000)

  await child.kill('SIGCONT')

  assert.deepEqual(await child.waitFor('released'), ['released', true])
})

test('an unreleased lock expires with its TTL', async (t) => {
  const servers = await startServers(t)
  const [one, other] = [manager(t, servers), manager(t, servers)]
  const started = performance.now()
  await one.acquire('a', { ttl: 600 })

  const lock = await other.acquire('a')

  assert.ok(performance.now() - started > 590)
  assert.equal((await one.getAcquiredLock('a')).id, lock.id)
})

test('managers on the same list of servers add only one listener to a client', async (t) => {
  const client = new Redis({ lazyConnect: true })
  t.after(() => client.disconnect())
  const urls = ['redis://127.0.0.1:7001', 'redis://127.0.0.1:7002']
  distLock([client, ...urls])
  const listeners = client.listenerCount('end')

  for (let number = 0; number < 20; number++) distLock([client, ...urls])
  distLock([urls[0], client, urls[1]])

  assert.equal(client.listenerCount('end'), listeners + 1, 'one for each order')
})

test('client changes are tracked, and the manager closes once fewer than a majority are open', async (t) => {
  const servers = await startServers(t)
  const clients = servers.map(
    ({ port }) => new Redis({ port, lazyConnect: true, keyPrefix: 'app:' }),
  )
  const locks = distLock(clients, LIMITS)
  const first = await locks.acquire('a')
  await waitForHolder(servers, first.id, 'app:lock:a')
  for (const client of clients) await client.select(1)
  const second = await locks.acquire('a')
  assert.notEqual(second.id, first.id, 'another database')

  const held = manager(t, servers, { keyPrefix: 'app:lock:' })
  const other = await held.acquire('b')
  for (const client of clients) await client.select(0)
  const waiting = failure(locks.acquire('b'), LIMITS.connectTimeout)
  clients[1].disconnect()
  assert.equal(await locks.acquire('b', { maxRetries: 0 }), false, 'two are open')
  clients[0].disconnect()

  assert.equal((await waiting).code, 'ERR_LOCK_CLOSED')
  assert.equal((await failure(locks.acquire('c'), 0)).code, 'ERR_LOCK_CLOSED')
  await other.release()
  clients[2].disconnect()
})

test('a release that takes longer than nodeTimeout to connect does not report the lock as lost', async (t) => {
  const servers = await startServers(t, 3, { password: 'secret' })
  let allowed = Promise.resolve()
  const password = () => allowed.then(() => 'secret')
  const list = () => servers.map(({ host, port }) => ({ host, port, password }))
  const { id } = await managerFor(t, list(), LIMITS).acquire('a')
  await waitForHolder(servers, id)
  allowed = sleep(300)

  const release = managerFor(t, list(), { ...LIMITS, nodeTimeout: 50 }).releaseLock('a', id)

  assert.ok([true, 'ERR_LOCK_UNKNOWN'].includes(await release.catch(({ code }) => code)))
  await waitForHolder(servers, null)
})

test('a command that the servers lack fails only the call that needs it', async (t) => {
  const locks = manager(t, await startServers(t, 3, { args: ['--rename-command', 'SCAN', ''] }))
  const lock = await locks.acquire('a')

  await assert.rejects(locks.query(), { code: 'ERR_LOCK_UNSUPPORTED' })

  assert.equal(await lock.release(), true)
})

test('managers that are closed while a server is down do not each keep a connection to it', async (t) => {
  const [unavailable, ...servers] = await startServers(t)
  const proxy = Object.assign(await startProxy(t, unavailable), { mode: 'hang up' })
  const ids = []
  while (ids.length < 30) {
    const locks = manager(t, [proxy, ...servers])
    const lock = await locks.acquire('a')
    await lock.release()
    await locks.close()
    ids.push(lock.id)
  }
  let received = ''
  proxy.on('request', (bytes) => (received += bytes))

  Object.assign(proxy, { mode: 'pass', connections: 0 })

  await eventually(() => ids.every((id) => received.includes(id)), 'all releases')
  assert.ok(proxy.connections < 10, `${proxy.connections} connections`)
})
