'use strict'

// Redis Cluster as the backend: each lock lives on the node that owns its hash slot.
//
// Known limits that do not affect safety:
// - A single node's URL or client works only for that node's slots, and polls unless the node owns all of
//   them.
// - Only the seed nodes and the last known primaries are used for discovery. A `rediss:` seed enables TLS,
//   although ioredis itself uses only its `tls` option.
// - With `cluster-allow-reads-when-down yes`, locks on an isolated primary may appear busy until the
//   process's next write.
// - A process that waits or watches a lock connects to every primary.
// - If another service takes over a failed primary's address, calls fail briefly or waiters poll for half a
//   minute.

const assert = require('node:assert/strict')
const { after, afterEach, before, test } = require('node:test')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { startCluster } = require('../support/cluster.js')
const { eventually } = require('../support/outcome.js')

let cluster
const starting = startCluster({ after })
before(async () => (cluster = await starting))
afterEach(async () => {
  for (const node of cluster.primaries) {
    await node.lockKeys() // Asserts that all other keys expire.
    await node.command('FLUSHALL')
  }
})

let settings = 0

const BRACES = ['{', '}', 'a', 'b', '']

/** Generates names with random arrangements of braces. */
function names(count) {
  const pick = () => BRACES[Math.floor(Math.random() * BRACES.length)]
  return Array.from({ length: count }, (_, at) => {
    const end = Array.from({ length: 6 }, pick).join('')
    return at % 2 ? `${at}${end}` : `${end}${at}`
  })
}

test('a multi-lock is atomic within one slot, and needs `inTurn` across slots', async () => {
  const locks = distLock(cluster.source)

  const both = await locks.acquire(['{bank}:1', '{bank}:2'])
  assert.deepEqual(await cluster.lockKeys(), ['lock:{bank}:1', 'lock:{bank}:2'])
  assert.equal(await both.release(), true)

  await assert.rejects(locks.acquire(['a', 'b']), { code: 'ERR_LOCK_CROSS_SLOT' })
  assert.deepEqual(await cluster.lockKeys(), [])
  const apart = await locks.acquire(['a', 'b', 'c'], { inTurn: true })
  assert.equal(await apart.release(), true)
})

test('a cross-slot multi-lock is rejected immediately, even behind an earlier call for one of its names', async () => {
  const locks = distLock(cluster.source)
  const held = await locks.acquire('a')

  const earlier = locks.acquire('a')
  await assert.rejects(locks.acquire(['a', 'b'], { timeout: 1000 }), {
    code: 'ERR_LOCK_CROSS_SLOT',
  })

  await held.release()
  assert.equal(await (await earlier).release(), true)
})

test('acquire, getAcquiredLock, extend and release work on all nodes, with any braces in the name', async () => {
  const locks = distLock(cluster.source)
  const resources = names(300)

  const held = await Promise.all(resources.map((name) => locks.acquire(name, `of ${name}`)))

  const keys = held.map(({ key }) => key).sort()
  assert.deepEqual(await cluster.lockKeys(), keys)
  const counts = await Promise.all(cluster.primaries.map((node) => node.lockKeys()))
  assert.ok(
    counts.every(({ length }) => length > 0),
    'some node has none',
  )
  const taken = resources.map((name) => locks.acquire(name, { maxRetries: 0 }))
  assert.ok((await Promise.all(taken)).every((lock) => lock === false))
  const seen = await Promise.all(resources.map((name) => locks.getAcquiredLock(name)))
  assert.deepEqual(
    seen.map(({ id, owner }) => [id, owner]),
    held.map(({ id, owner }) => [id, owner]),
  )
  assert.ok((await Promise.all(held.map((lock) => lock.extend(60000)))).every(Boolean))
  assert.ok((await Promise.all(held.map((lock) => lock.release()))).every(Boolean))
  assert.deepEqual(await cluster.lockKeys(), [])
})

test('all keys of a lock hash to the same slot on the server', async () => {
  const [one, other] = [
    distLock(cluster.source),
    distLock(cluster.source, { connectTimeout: 9999 }),
  ]
  const resources = names(60)
  await Promise.all(resources.map((name) => one.acquire(name)))

  // Creates a queue for each lock, in addition to the slot's fencing counter.
  const waiting = resources.map((name) => other.acquire(name))
  const sideKeys = async () => {
    const keys = await Promise.all(cluster.primaries.map((node) => node.command('KEYS', '*')))
    return keys.flat().filter((key) => key.startsWith('dist-lock:'))
  }
  const queues = async () => (await sideKeys()).filter((key) => key.startsWith('dist-lock:queue'))
  await eventually(async () => (await queues()).length === resources.length, 'all wait')

  const slotsOf = async (keys) => {
    const slots = await Promise.all(keys.map((key) => cluster.slotOf(key)))
    return [...new Set(slots)].sort()
  }
  const slots = await slotsOf(resources.map((name) => `lock:${name}`))
  assert.deepEqual(await slotsOf(await queues()), slots)
  const fences = (await sideKeys()).filter((key) => key.startsWith('dist-lock:fence'))
  const numbered = new Set(await slotsOf(fences))
  assert.deepEqual(
    slots.filter((slot) => !numbered.has(slot)),
    [],
  )
  await other.close()
  await Promise.allSettled(waiting)
})

test('info() reports a Cluster', async () => {
  assert.deepEqual(await distLock(cluster.source).info(), { mode: 'queue', cluster: true })
})

test('fencing tokens increase from holder to holder', async () => {
  const locks = distLock(cluster.source)

  let last = 0
  for (let turn = 0; turn < 50; turn++) {
    const lock = await locks.acquire('a')
    assert.ok(lock.fencingToken > last)
    last = lock.fencingToken
    await lock.release()
  }
})

test('waiters from two processes get the lock in FIFO order', async (t) => {
  const locks = distLock(cluster.source)
  const [name] = await cluster.namesOn([cluster.primaries[1]])
  const first = await locks.acquire(name)
  const order = []
  const queue = `dist-lock:queue:{lock:${name}}`
  const waiters = async () => cluster.primaries[1].command('ZCOUNT', queue, 0, '+inf')

  const child = runChild(
    t,
    { source: cluster.source, name },
    async ({ distLock, send, source, name, waitFor }) => {
      const locks = distLock(source)
      for (const turn of [1, 3]) {
        await waitFor(`acquire ${turn}`)
        send('acquiring', turn)
        locks.acquire(name).then(async (lock) => {
          send(`granted ${turn}`, Date.now())
          await lock.release()
        })
      }
      await waitFor('end')
      process.exit()
    },
  )
  for (const turn of [1, 2, 3]) {
    if (turn === 2) {
      locks.acquire(name).then(async (lock) => {
        order.push(['here', Date.now()])
        await lock.release()
      })
    } else child.send(`acquire ${turn}`)
    await eventually(async () => (await waiters()) === turn, `${turn} in the queue`)
  }
  await first.release()

  const [, before] = await child.waitFor('granted 1')
  const [, after] = await child.waitFor('granted 3')
  child.send('end')
  await child
  const [[, here]] = order
  assert.ok(before <= here && here <= after, `${before} ${here} ${after}`)
})

test('the first calls of a process are served in FIFO order', async () => {
  const numbers = Array.from({ length: 8 }, (_, number) => number)
  for (let round = 0; round < 8; round++) {
    // Unique options force new connections, with no subscription yet.
    const fresh = () => distLock(cluster.source, { connectTimeout: 20000 + settings++ })
    const [locks, others] = [fresh(), fresh()]
    const acquired = []
    const requested = []
    await Promise.all([
      ...numbers.map(async (number) => {
        const lock = await locks.acquire('a')
        acquired.push(number)
        await lock.release()
      }),
      ...numbers.map((number) => others.request('b', () => requested.push(number))),
    ])
    assert.deepEqual({ acquired, requested }, { acquired: numbers, requested: numbers })
    await Promise.all([locks.close(), others.close()])
  }
})

test('a handoff to another process arrives by Pub/Sub, not by polling', async (t) => {
  const names = await cluster.namesOn(cluster.primaries)
  const locks = distLock(cluster.source)
  const held = await Promise.all(names.map((name) => locks.acquire(name)))
  const child = runChild(
    t,
    { source: cluster.source, names },
    async ({ distLock, send, source, names }) => {
      const locks = distLock(source)
      const waiting = names.map((name) => locks.acquire(name))
      await Promise.race([...waiting, new Promise((resolve) => setTimeout(resolve, 300))])
      send('waiting')
      send('granted', (await Promise.all(waiting)).length)
      process.exit()
    },
  )
  await child.waitFor('waiting')
  const queued = async () =>
    (await Promise.all(cluster.primaries.map((node) => node.command('KEYS', 'dist-lock:queue:*'))))
      .flat()
      .filter((key) => key.includes('lock:n'))
  await eventually(async () => (await queued()).length === 3, 'all wait')
  const monitors = await Promise.all(cluster.primaries.map((node) => node.monitor()))

  await Promise.all(held.map((lock) => lock.release()))

  assert.deepEqual(await child.waitFor('granted'), ['granted', 3])
  for (const monitor of monitors) {
    const grants = (await monitor.lines()).filter((line) => line.includes('"granted'))
    assert.equal(grants.length, 1)
    monitor.stop()
  }
  await child
})

test("a waiter verifies a grant message with the lock's node instead of trusting it", async () => {
  const [one, other] = [
    distLock(cluster.source),
    distLock(cluster.source, { connectTimeout: 9997 }),
  ]
  const [node, another] = cluster.primaries
  const [name] = await cluster.namesOn([node])
  const held = await one.acquire(name)
  const waiting = other.acquire(name)
  let isGranted = false
  waiting.then(() => (isGranted = true))
  const queue = `dist-lock:queue:{lock:${name}}`
  const members = () => node.command('ZRANGEBYSCORE', queue, 0, '+inf')
  await eventually(async () => (await members()).length === 1, 'the waiter is queued')
  const [[id, process]] = (await members()).map((member) => member.split(' '))
  const monitor = await node.monitor()
  const isSubscribed = async () =>
    (await another.command('PUBSUB', 'NUMSUB', `dist-lock:process:${process}`))[1] === 1
  await eventually(isSubscribed, 'it subscribes to the other node too')

  // Simulates a node that saw no subscriber and granted the lock to the next waiter, while other nodes still
  // delivered the message.
  const message = `granted ${id} ${held.fencingToken + 1} ${Date.now()} lock:${name}`
  assert.equal(await another.command('PUBLISH', `dist-lock:process:${process}`, message), 1)
  const isAcquire = (line) => line.includes('"acquire"') && line.includes(id)
  await eventually(async () => (await monitor.lines()).some(isAcquire), 'it verifies the grant')
  await other.getAcquiredLock(name)

  assert.equal(isGranted, false)
  monitor.stop()
  assert.equal(await held.release(), true)
  assert.equal(await (await waiting).release(), true)
})

test('two managers are mutually exclusive across many keys and leave no locks behind', async () => {
  const managers = [distLock(cluster.source), distLock(cluster.source, { connectTimeout: 9998 })]
  const resources = names(40)
  const inside = new Map()

  const turns = managers.flatMap((locks) =>
    resources.map(async (name) => {
      for (let turn = 0; turn < 10; turn++) {
        const lock = await locks.acquire(name)
        assert.equal(inside.get(name) ?? 0, 0, name)
        inside.set(name, 1)
        await new Promise(setImmediate)
        inside.set(name, 0)
        assert.equal(await lock.release(), true)
      }
    }),
  )
  await Promise.all(turns)

  assert.deepEqual(await cluster.lockKeys(), [])
})

test('an idle holder detects that its node restarted without its data', async () => {
  const [locks] = cluster.twoManagers({ ttl: 60_000 })
  const [name] = await cluster.namesOn([cluster.primaries[1]])
  const lock = await locks.acquire(name)

  await cluster.primaries[1].restart()

  await eventually(() => lock.state === 'lost', 'the lock is lost')
  await cluster.settled('cluster_state:ok')
})

test("another service at a node's address cannot grant locks", async (t) => {
  const [node] = cluster.primaries
  const [name] = await cluster.namesOn([node])
  const standalone = await require('../support/redis.js').startRedis(t)
  const web = require('node:http').createServer().listen(0, '127.0.0.1')
  t.after(() => web.close())
  await require('node:events').once(web, 'listening')

  for (const [port, message] of [
    [standalone.port, /reach.*no longer a Cluster node/],
    [web.address().port, /reach.*(web|HTTP) server/],
  ]) {
    const natMap = { [`${node.host}:${node.port}`]: { host: '127.0.0.1', port } }
    const locks = distLock({ cluster: cluster.source.cluster.slice(1), natMap })

    // A call may time out before the cause is known.
    const refusal = () => locks.acquire(name, { timeout: 700 }).then(assert.fail, String)
    await eventually(async () => message.test(await refusal()), `an error like ${message}`)
  }
})

test('info() fails once the credentials are no longer valid', async () => {
  const each = (...words) => Promise.all(cluster.nodes.map((node) => node.command(...words)))
  await each('ACL', 'SETUSER', 'changing', 'on', '>old', '~*', '&*', '+@all')
  const locks = distLock({ ...cluster.source, username: 'changing', password: 'old' })
  await locks.info()

  await each('ACL', 'DELUSER', 'changing')

  await assert.rejects(locks.info(), { redisCode: 'WRONGPASS' })
})

test('the error explains that a standalone server is not a Cluster node', async (t) => {
  const standalone = await require('../support/redis.js').startRedis(t)
  const toCluster = distLock({ cluster: [{ host: standalone.host, port: standalone.port }] })

  await assert.rejects(toCluster.acquire('a'), {
    code: 'ERR_LOCK_REDIS',
    message: /not a.*Cluster.*URL/,
  })
})

test('a Cluster node used as a standalone server serves its own slots in polling mode', async () => {
  const hint = /Cluster.*redis\+cluster:/
  const [node, another] = cluster.primaries
  const [here, there] = await cluster.namesOn([node, another])
  const locks = distLock(node.url)

  const lock = await locks.acquire(here)
  const waiting = locks.acquire(here)
  assert.equal(await lock.release(), true)
  assert.equal(await (await waiting).release(), true)

  for (const call of ['acquire', 'getAcquiredLock']) {
    await assert.rejects(locks[call](there), { code: 'ERR_LOCK_REDIS', message: hint })
  }
  const { mode, reason } = await locks.info()
  assert.equal(mode, 'classic')
  assert.match(reason, hint)
})
