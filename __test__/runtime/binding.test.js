'use strict'

// The native binding: process lifetime, connection sharing and the delivery of results.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { runChild } = require('../support/child.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const PUBSUB = ' sub=1 '
const USERS = { users: { default: 'on nopass ~* &* +@all', ada: 'on >secret ~* &* +@all' } }

const redis = sharedRedis()

/** Runs a program that must exit cleanly by itself, and returns its messages. */
async function run(t, program, data, flags) {
  const ended = await runChild(t, { url: redis.url, port: redis.port, ...data }, program, flags)
  const { code, signal, messages, errors } = ended
  assert.deepEqual({ code, signal, errors }, { code: 0, signal: null, errors: '' })
  return messages
}

async function connections(server, which = '') {
  const list = (await server.command('CLIENT', 'LIST')).split('\n')
  return list.filter((line) => line.includes(' name=dist-lock:') && line.includes(which)).length
}

test('a process with managers that were never used exits by itself', async (t) => {
  await run(t, ({ distLock, url }) => {
    distLock(url)
    distLock('memory:')
    distLock({ host: 'localhost', password: () => 'never used' })
  })
})

for (const source of ['redis', 'memory:']) {
  test(`${source}: a process that only holds a lock exits by itself`, async (t) => {
    const output = await run(
      t,
      async ({ distLock, send, url, source }) => {
        const lock = await distLock(source === 'redis' ? url : source).acquire('exit-held')
        send(Boolean(lock))
      },
      { source },
    )

    assert.deepEqual(output, [[true]])
  })
}

test('a process exits by itself after calls of each outcome', async (t) => {
  await run(t, async ({ distLock, url }) => {
    const locks = distLock(url)
    const lock = await locks.acquire('exit-outcomes')
    await locks.acquire('exit-outcomes', { timeout: 1000 })
    await locks.acquire('exit-outcomes', { signal: AbortSignal.abort() }).catch(() => {})
    const controller = new AbortController()
    const waiting = locks.acquire('exit-outcomes', { signal: controller.signal })
    setTimeout(() => controller.abort(), 50)
    await waiting.catch(() => {})
    await distLock(`${url}/99`)
      .acquire('a')
      .catch(() => {})
    await locks.extendLock('exit-outcomes', lock.id, 5)
    await locks.releaseLock('exit-outcomes', 'another')
    locks.acquire('', () => {})
  })
})

test('a process exits by itself while the rollback of an unacknowledged grant is retried', async (t) => {
  const proxy = await startProxy(t, redis)
  const child = runChild(t, { url: proxy.url }, async ({ distLock, send, waitFor, url }) => {
    const locks = distLock(url, { connectTimeout: 1500, commandTimeout: 500 })
    await locks.getAcquiredLock('before')
    send('connected')
    await waitFor('acquire')
    await locks.acquire('exit-lost', { timeout: 800 }).catch((error) => send(error.code))
  })
  await child.waitFor('connected')
  proxy.mode = 'swallow replies'
  child.send('acquire')

  const { code, signal, messages } = await child

  assert.deepEqual({ code, signal }, { code: 0, signal: null })
  assert.deepEqual(messages.at(-1), ['ERR_LOCK_UNKNOWN'])
})

test('a waiting call keeps the process alive', async (t) => {
  const key = 'lock:alive'
  await redis.command('HSET', key, 'id', 'another', 'owner', '')
  const child = runChild(t, { url: redis.url }, async ({ distLock, send, url }) => {
    const locks = distLock(url)
    locks.getAcquiredLock('alive', () => send('waits'))
    const lock = await locks.acquire('alive')
    send('acquired', await lock.release())
  })
  await child.waitFor('waits')

  await redis.command('DEL', key)

  const { code, messages } = await child
  assert.equal(code, 0)
  assert.deepEqual(messages.at(-1), ['acquired', true])
})

test('a thread sets no timers while its calls wait for a lock', async (t) => {
  await redis.command('HSET', 'lock:woken', 'id', 'another', 'owner', '')
  const child = runChild(t, { url: redis.url }, async ({ distLock, send, url }) => {
    const timers = []
    const init = (_, type) => type === 'Timeout' && timers.push(type)
    require('node:async_hooks').createHook({ init }).enable()
    const locks = distLock(url)
    const waiting = Array.from({ length: 3 }, () => locks.acquire('woken').then((l) => l.release()))
    await locks.getAcquiredLock('woken')

    send('waits', timers.length)
    await Promise.all(waiting)
    send('acquired')
  })
  await child.waitFor('waits')

  await redis.command('DEL', 'lock:woken')

  const { code, messages } = await child
  assert.equal(code, 0)
  assert.deepEqual(messages, [['waits', 0], ['acquired']])
})

test('a call that waits for an unreachable server keeps the process alive', async (t) => {
  const proxy = await startProxy(t, redis)
  proxy.mode = 'hang up'
  const child = runChild(t, { url: proxy.url }, async ({ distLock, send, url }) => {
    const lock = await distLock(url).acquire('alive-outage')
    send('acquired', await lock.release())
  })
  await eventually(() => proxy.connections >= 2, 'connection attempts')

  proxy.mode = 'pass'

  assert.deepEqual((await child).messages, [['acquired', true]])
})

test('managers with equal settings share one connection, also with other threads', async (t) => {
  const server = await startRedis(t)
  const child = runChild(t, { url: server.url, port: server.port }, async (here) => {
    const { distLock, thread, send, url, port } = here
    const sources = [
      url,
      url,
      `${url}/0`,
      { host: '127.0.0.1', port },
      { host: '127.0.0.1', port, db: 0 },
    ]
    const managers = sources.map((source) => distLock(source))
    await Promise.all(managers.map((locks) => locks.getAcquiredLock('a')))
    const worker = thread({ url }, async ({ distLock, send, url }) => {
      await distLock(url).getAcquiredLock('a')
      send('connected')
      setTimeout(() => {}, 60000)
    })
    await worker.waitFor('connected')
    for (const locks of managers) await locks.getAcquiredLock('a')
    send('connected', managers.length)
    setTimeout(() => {}, 60000)
  })
  await child.waitFor('connected')

  await eventually(async () => (await connections(server)) === 1, 'there is one')
})

test('all threads share one connection for commands and one for Pub/Sub', async (t) => {
  const server = await startRedis(t)
  await server.command('HSET', 'lock:held', 'id', 'another', 'owner', '')
  const child = runChild(t, { url: server.url }, async ({ distLock, thread, send, url }) => {
    const work = async ({ distLock, send, url }) => {
      const locks = distLock(url)
      await locks.getAcquiredLock('alone')
      locks.acquire('held')
      await Promise.all(Array.from({ length: 100 }, (_, at) => locks.getAcquiredLock(`${at}`)))
      send('through')
    }
    const worker = thread({ url }, work)
    await worker.waitFor('through')
    await work({ distLock, send, url })
    send('all through')
    setTimeout(() => {}, 60000)
  })
  await child.waitFor('all through')
  await eventually(() => connections(server, PUBSUB), 'a Pub/Sub connection')

  assert.equal(await connections(server, PUBSUB), 1)
  await eventually(async () => (await connections(server)) === 2, 'there are two')
})

test('managers with different settings have a connection each', async (t) => {
  const server = await startRedis(t, USERS)
  const child = runChild(t, { url: server.url, port: server.port }, async (here) => {
    const { distLock, send, url, port } = here
    const managers = [
      distLock(url),
      distLock(`${url}/1`),
      distLock(`redis://ada:secret@127.0.0.1:${port}`),
      distLock(`redis://localhost:${port}?family=4`),
      distLock(url, { commandTimeout: 4000 }),
      distLock(url, { connectTimeout: 4000 }),
    ]
    await Promise.all(managers.map((locks) => locks.getAcquiredLock('different')))
    send('connected', managers.length)
    setTimeout(() => {}, 60000)
  })
  const [, managers] = await child.waitFor('connected')
  const opened = await connections(server)

  // On a busy machine, second connection attempts may be in flight.
  assert.ok(opened >= managers, `${opened} connections for ${managers} managers`)
})

test('no connection is opened before the first call', async (t) => {
  const proxy = await startProxy(t, redis)
  const child = runChild(t, { url: proxy.url }, async ({ distLock, send, waitFor, url }) => {
    const locks = distLock(url)
    await new Promise((resolve) => setTimeout(resolve, 100))
    send('made')
    await waitFor('use')
    await locks.getAcquiredLock('a')
    send('used')
  })
  await child.waitFor('made')
  assert.equal(proxy.connections, 0)

  child.send('use')
  await child.waitFor('used')
  assert.equal(proxy.connections, 1)
})

test('each of 3000 calls in one tick gets its own result', async (t) => {
  const output = await run(t, async ({ distLock, send, url }) => {
    const locks = distLock(url)
    const calls = Array.from({ length: 3000 }, async (_, at) => {
      const resource = `each${at}`
      const owner = `öwner 🔒 ${'x'.repeat(at % 7)}${at}`
      const lock = await locks.acquire(resource, { owner, ttl: 20000 + at })
      const held = await locks.getAcquiredLock(resource)
      return held.id === lock.id && held.owner === owner && lock.key === `lock:${resource}`
    })
    send('its own', (await Promise.all(calls)).filter(Boolean).length)
  })

  assert.deepEqual(output, [['its own', 3000]])
})

test('a blocked event loop gets all completions once it runs again', async (t) => {
  const output = await run(t, async ({ distLock, send, url }) => {
    const locks = distLock(url)
    await locks.getAcquiredLock('before')
    const calls = Array.from({ length: 2000 }, (_, at) => locks.acquire(`blocked${at}`))
    process.nextTick(() => {
      const end = Date.now() + 500
      while (Date.now() < end);
    })
    const acquired = await Promise.all(calls)
    const released = await Promise.all(acquired.map((lock) => lock.release()))
    send('released', released.filter(Boolean).length)
  })

  assert.deepEqual(output, [['released', 2000]])
})

test('all of 1000 acquires complete although some grants expire on arrival', async (t) => {
  const output = await run(t, ({ distLock, send }) => {
    const locks = distLock('memory:')
    const block = (milliseconds) => {
      const end = performance.now() + milliseconds
      while (performance.now() < end);
    }
    // A slow machine would print the short-ttl warning.
    process.removeAllListeners('warning')
    let completed = 0
    for (let at = 0; at < 1000; at++) {
      locks.acquire(`late${at}`, { ttl: 200 }, () => {
        completed++
        // During the first block, all other locks are granted. During the second, some expire.
        if (completed === 1) block(50)
        if (completed === 512) block(200)
        if (completed === 1000) send('all')
      })
    }
  })

  assert.deepEqual(output, [['all']])
})

test('back-to-back calls do not starve the event loop', async (t) => {
  const output = await run(t, async ({ distLock, send }) => {
    const locks = distLock('memory:')
    let [inThisTurn, most, isDone] = [0, 0, false]
    const turn = () => {
      most = Math.max(most, inThisTurn)
      inThisTurn = 0
      if (!isDone) setImmediate(turn)
    }
    const call = async (name) => {
      for (let round = 0; round < 40; round++) {
        const lock = await locks.acquire(name)
        inThisTurn++
        const end = performance.now() + 0.02
        while (performance.now() < end);
        await lock.release()
      }
    }
    turn()
    await Promise.all(Array.from({ length: 500 }, (_, at) => call(`turns${at}`)))
    isDone = true
    turn()
    send('most', most)
  })

  const [[, most]] = output
  assert.ok(most < 1500, `${most} of 20000 locks in one turn`)
})

test('a callback that throws does not block the results of other calls', async (t) => {
  const output = await run(t, ({ distLock, send, url }) => {
    const locks = distLock(url)
    let completed = 0
    process.on('uncaughtException', (error) => send('uncaught', error.message))
    for (let at = 0; at < 600; at++) {
      locks.getAcquiredLock(`a${at}`, () => {
        if (++completed === 600) send('all', completed)
        if (at === 300) throw new Error('on purpose')
      })
    }
  })

  assert.deepEqual(output.map((words) => words.join(' ')).sort(), [
    'all 600',
    'uncaught on purpose',
  ])
})
