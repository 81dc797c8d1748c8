'use strict'

// The Web Locks API across processes, threads and Cluster nodes.

const assert = require('node:assert/strict')
const { beforeEach, test } = require('node:test')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { startCluster } = require('../support/cluster.js')
const { eventually, failure } = require('../support/outcome.js')
const { runProgram } = require('../support/program.js')
const { sharedRedis } = require('../support/redis.js')
const { LONG_TTL, requester } = require('../support/requester.js')

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

const waiters = async (locks) => (await locks.query()).pending.length

test('requests of several processes are granted in FIFO order, whatever their mode', async (t) => {
  const locks = distLock(redis.url)
  const holder = requester(t, redis.url, { mode: 'shared' })
  await holder.waitFor('holds')
  const others = []
  for (const mode of ['exclusive', 'shared', 'shared', 'exclusive']) {
    others.push(requester(t, redis.url, { mode }))
    await eventually(async () => (await waiters(locks)) === others.length, `${mode} waits`)
  }
  const ids = await Promise.all(others.map(async (other) => (await other.waitFor('requested'))[1]))
  const { held, pending } = await locks.query()
  assert.deepEqual(
    pending.map(({ clientId }) => clientId),
    ids,
  )
  assert.deepEqual(
    held.map(({ clientId, mode }) => [clientId, mode]),
    [[(await holder.waitFor('requested'))[1], 'shared']],
  )
  const share = { mode: 'shared', ifAvailable: true }
  assert.equal(await locks.request('a', share, (lock) => lock), null)

  const [first, second, third, last] = others
  const hold = async (...expected) => {
    const now = await locks.query()
    assert.deepEqual(now.held.map(({ clientId }) => clientId).sort(), expected.sort())
  }
  for (const [releasing, next, holders] of [
    [[holder], [first], [ids[0]]],
    [[first], [second, third], [ids[1], ids[2]]],
    [[second, third], [last], [ids[3]]],
  ]) {
    for (const one of releasing) one.send('release')
    await Promise.all(next.map((one) => one.waitFor('holds')))
    await hold(...holders)
  }
  last.send('release')
  await last.waitFor('released')
})

test('random requests and aborts from several processes keep mutual exclusion, and all complete', async (t) => {
  const children = [1, 2, 3].map(() =>
    runChild(t, { source: redis.url }, async ({ distLock, send, source }) => {
      const now = () => Number(process.hrtime.bigint() / 1000n)
      const locks = distLock(source)
      const held = []
      let aborted = 0
      const hold = async ({ name, mode }) => {
        const from = now()
        for (let turns = Math.random() * 5; turns > 0; turns--) await new Promise(setImmediate)
        held.push({ name, mode, from, to: now() })
      }
      const one = async () => {
        const mode = Math.random() < 0.3 ? 'exclusive' : 'shared'
        const name = Math.random() < 0.9 ? 'a' : 'b'
        if (Math.random() < 0.2) {
          return locks.request(name, { mode, ifAvailable: true }, (lock) => lock && hold(lock))
        }
        const controller = new AbortController()
        if (Math.random() < 0.2) setTimeout(() => controller.abort('enough'), Math.random() * 30)
        await locks
          .request(name, { mode, signal: controller.signal }, hold)
          .catch((reason) => (aborted += reason === 'enough' ? 1 : Number.NaN))
      }
      const several = async (count) => {
        for (; count > 0; count--) await one()
      }
      await Promise.all([1, 2, 3, 4, 5, 6, 7, 8].map(() => several(25)))
      send('held', held, aborted)
    }),
  )

  const held = []
  for (const child of children) {
    const { messages, errors } = await child
    assert.equal(messages.length, 1, errors)
    held.push(...messages[0][1])
    assert.ok(messages[0][2] < 100, `only aborts, and not all of them: ${messages[0][2]}`)
  }

  assert.ok(held.length > 200)
  for (const one of held.filter(({ mode }) => mode === 'exclusive')) {
    const others = held.filter((other) => other !== one && other.name === one.name)
    const meanwhile = others.filter(({ from, to }) => from < one.to && one.from < to)
    assert.deepEqual(meanwhile, [], `beside ${JSON.stringify(one)}`)
  }
  const locks = distLock(redis.url)
  await eventually(async () => {
    const { held, pending } = await locks.query()
    return held.length + pending.length === 0
  }, 'nothing is left behind')
})

test('steal rejects the requests of other processes long before their next renewal', async (t) => {
  const victims = [
    requester(t, redis.url, { mode: 'shared' }),
    requester(t, redis.url, { mode: 'shared' }),
  ]
  await Promise.all(victims.map((victim) => victim.waitFor('holds')))
  const waiting = requester(t, redis.url, {})
  const locks = distLock(redis.url)
  await eventually(async () => (await waiters(locks)) === 1, 'one waits')

  const inTime = await locks.request('a', { steal: true }, () =>
    Promise.all(victims.map((victim) => victim.waitFor('failed'))),
  )

  for (const failed of inTime) {
    assert.deepEqual(failed, ['failed', 'AbortError', true, 'ERR_LOCK_LOST'])
  }
  await waiting.waitFor('holds')
  waiting.send('release')
  await waiting.waitFor('released')
})

test('a steal right after the grant is detected', async (t) => {
  // The victim has no Pub/Sub subscription yet.
  const data = { source: redis.url, ttl: LONG_TTL }
  const victim = runChild(t, data, async ({ distLock, send, waitFor, source, ttl }) => {
    // Different settings give each manager its own connection.
    const locks = distLock(source, { ttl })
    const other = distLock(source, { commandTimeout: 4999 })
    await other.query()
    const request = locks.request('a', async () => {
      await other.request('a', { steal: true }, () => {})
      await waitFor('end')
    })
    await request.catch((error) => send('failed', error.name))
  })

  assert.deepEqual(await victim.waitFor('failed'), ['failed', 'AbortError'])
})

test('shared holders exclude a version 2 process, and getAcquiredLock returns the oldest', async (t) => {
  const locks = distLock(redis.url)
  const options = { version: 'version 2', kind: 'redis-3.1', port: redis.port }
  await locks.request('a', { mode: 'shared', owner: 'first' }, (first) =>
    locks.request('a', { mode: 'shared' }, async () => {
      const { messages } = await runProgram(t, options, ({ distLock, client, send }) => {
        const locks = distLock(client, { maxRetries: 2 })
        locks.acquire('a', (error, lock) => {
          send('acquired', lock !== false)
          client.quit()
        })
      })
      assert.deepEqual(messages, [['acquired', false]])

      const found = await locks.getAcquiredLock('a')
      assert.deepEqual([found.owner, found.fencingToken], ['first', first.fencingToken])
    }),
  )
})

test('a version 2 lock blocks requests, is listed by query, and can be stolen', async (t) => {
  const locks = distLock(redis.url)
  const options = { version: 'version 2', kind: 'redis-3.1', port: redis.port }
  const holding = runProgram(t, options, ({ distLock, client, send }) => {
    const locks = distLock(client)
    locks.acquire('a', 'the old', (error, lock) => {
      send('held')
      client.blpop('stolen', 0, () =>
        lock.release((error, released) => client.quit(send('released', released))),
      )
    })
  })
  await holding.waitFor('held')
  const { held } = await locks.query()
  assert.deepEqual(
    held.map(({ name, mode, owner, fencingToken }) => [name, mode, owner, fencingToken]),
    [['a', 'exclusive', 'the old', undefined]],
  )
  const share = { mode: 'shared', ifAvailable: true }
  assert.equal(await locks.request('a', share, (lock) => lock), null)
  const waiting = locks.request('a', { mode: 'shared' }, () => 'served')

  await locks.request('a', { steal: true }, async () => {
    await redis.command('RPUSH', 'stolen', 'a')
    const { messages } = await holding
    assert.deepEqual(messages[1], ['released', false])
  })

  assert.equal(await waiting, 'served')
})

test('all threads of a process share the memory backend', async (t) => {
  const { messages, code, errors } = await runChild(t, { ttl: LONG_TTL }, async (here) => {
    const { distLock, thread, send, until, ttl } = here
    const locks = distLock('memory:')
    const startRequester = (options) =>
      thread({ options, ttl }, async ({ distLock, send, options, ttl }) => {
        const locks = distLock('memory:', { ttl })
        const { lasts = 0, ...request } = options
        const requested = locks.request('a', request, () => {
          send('holds', process.hrtime.bigint())
          return new Promise((resolve) => setTimeout(resolve, lasts))
        })
        send('requested')
        await requested.then(
          () => send('released'),
          (error) => send('failed', error.name),
        )
      })
    const pending = async () => (await locks.query()).pending.length

    // Threads and modes share one FIFO order, and each thread has its own clientId. Messages of
    // different threads arrive in any order, so the shared clock decides which held the lock first.
    const end = await locks.request('a', { mode: 'shared' }, async () => {
      const others = []
      for (const mode of ['exclusive', 'shared', 'exclusive']) {
        const other = startRequester({ mode })
        others.push(other)
        await until(async () => (await pending()) === others.length)
      }
      const { held, pending: waiting } = await locks.query()
      send('ids', new Set([...held, ...waiting].map(({ clientId }) => clientId)).size)
      return async () => {
        await Promise.all(others.map((other) => other.waitFor('released')))
        return others
      }
    })
    const threads = await end()
    const turns = await Promise.all(threads.map((other) => other.waitFor('holds')))
    const inOrder = turns.map(([, at]) => at).sort((a, b) => (a < b ? -1 : 1))
    send('order', ...turns.map(([, at]) => inOrder.indexOf(at)))

    const victim = startRequester({ mode: 'shared', lasts: 60000 })
    await victim.waitFor('holds')
    await locks.request('a', { steal: true }, async () => send(...(await victim.waitFor('failed'))))
    await victim.terminate()

    const waiter = startRequester({})
    const next = await locks.request('a', async () => {
      await until(async () => (await pending()) === 1)
      const next = locks.request('a', () => 'next')
      await waiter.terminate()
      return () => next
    })
    send(await next())
  })

  assert.equal(code, 0, errors)
  assert.deepEqual(messages, [['ids', 4], ['order', 0, 1, 2], ['failed', 'AbortError'], ['next']])
})

test('on a Cluster, requests are ordered, stolen and listed on all nodes', async (t) => {
  const cluster = await startCluster(t)
  const locks = distLock(cluster.source, { ttl: LONG_TTL })
  const other = distLock(cluster.source, { commandTimeout: 4999 })
  const names = await cluster.namesOn(cluster.primaries)
  for (const name of names) {
    const order = []
    let opened
    const opening = new Promise((resolve) => (opened = resolve))
    const shared = [1, 2].map(() =>
      locks.request(name, { mode: 'shared' }, async () => {
        await opening
        order.push('shared')
      }),
    )
    const exclusive = locks.request(name, () => order.push('alone'))
    const behind = locks.request(name, { mode: 'shared' }, () => order.push('behind'))
    await eventually(async () => (await locks.query()).held.length === 2, 'both are held')
    opened()
    await Promise.all([...shared, exclusive, behind])
    assert.deepEqual(order, ['shared', 'shared', 'alone', 'behind'])
  }

  let holding = 0
  const victims = names.map((name) =>
    locks.request(name, { mode: 'shared' }, () => {
      holding += 1
      return new Promise(() => {})
    }),
  )
  const failed = Promise.all(
    victims.map(async (victim) => assert.equal((await failure(victim, 5000)).name, 'AbortError')),
  )
  await eventually(() => holding === 3, 'all are held')
  const { held } = await other.query()
  assert.deepEqual(held.map(({ name }) => name).sort(), [...names].sort())
  await Promise.all(names.map((name) => other.request(name, { steal: true }, () => failed)))
})
