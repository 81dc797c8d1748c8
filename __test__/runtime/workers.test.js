'use strict'

// Guarantees 8 and 12 of docs/guarantees.md: worker threads share one native core, and may exit at
// any moment.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')
const { runChild } = require('../support/child.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()

/** Runs a program that must exit cleanly, and returns its messages. */
async function run(t, program, data) {
  const { code, signal, messages, errors } = await runChild(t, { url: redis.url, ...data }, program)
  assert.deepEqual({ code, signal, errors }, { code: 0, signal: null, errors: '' })
  return messages
}

const keys = (pattern) => redis.command('KEYS', `lock:${pattern}`)

test('all four methods work in a worker thread, with promises and callbacks', async (t) => {
  const output = await run(t, async ({ thread, send, url }) => {
    const worker = thread({ url }, async ({ distLock, send, url }) => {
      const locks = distLock(url)
      const lock = await locks.acquire('four', 'a worker')
      const details = await locks.getAcquiredLock('four')
      send('promises', details.owner, await lock.extend(5000), await lock.release())
      locks.acquire('four', 'a worker', (error, lock) =>
        locks.getAcquiredLock('four', (error, { owner }) =>
          lock.extend(5000, (error, extended) =>
            lock.release((error, released) => send('callbacks', owner, extended, released)),
          ),
        ),
      )
    })
    send(...(await worker.waitFor('promises')))
    send(...(await worker.waitFor('callbacks')))
    await worker.ended
  })

  assert.deepEqual(output, [
    ['promises', 'a worker', true, true],
    ['callbacks', 'a worker', true, true],
  ])
})

test('a worker that uses another Redis does not affect the connections of the main thread', async (t) => {
  const proxy = await startProxy(t, redis)
  const data = { url: proxy.url, other: redis.url }
  await runChild(t, data, async ({ distLock, thread, url, other }) => {
    // Opens both connections.
    await distLock(url).info()
    const lock = await distLock(url).acquire('alone')
    await thread({ other }, ({ distLock, other }) => distLock(other).getAcquiredLock('a')).ended
    await lock.release()
  })

  assert.equal(proxy.connections, 2)
})

test('overlapping calls keep their order when a second thread starts', async (t) => {
  const proxy = await startProxy(t, redis)
  proxy.delay.request = 4
  const { messages } = await runChild(
    t,
    { url: proxy.url },
    async ({ distLock, send, thread, url }) => {
      const locks = distLock(url)
      let lock = await locks.acquire('overlapping')
      const polling = setInterval(() => locks.getAcquiredLock('overlapping'), 1)
      let left = Infinity
      thread({ url }, ({ distLock, url }) => distLock(url).getAcquiredLock('another')).ended.then(
        () => (left = 30),
      )
      while (lock && left-- > 0) {
        // Not awaited, so that the release overlaps the next acquire.
        lock.release().catch(() => {})
        lock = await locks.acquire('overlapping', { maxRetries: 0 })
      }
      clearInterval(polling)
      send(await (lock && lock.release()))
    },
  )

  assert.deepEqual(messages, [[true]])
})

test('threads exclude each other', async (t) => {
  const output = await run(t, async ({ thread, send, url }) => {
    const counter = new Int32Array(new SharedArrayBuffer(8))
    const workers = Array.from({ length: 4 }, () =>
      thread({ url, counter }, async ({ distLock, url, counter }) => {
        const locks = distLock(url, { retryDelay: 1 })
        for (let round = 0; round < 25; round++) {
          const lock = await locks.acquire('counter')
          // The read and the write are separate, so only mutual exclusion prevents lost updates.
          const count = counter[0]
          if (Atomics.add(counter, 1, 1) !== 0) counter[0] = -1000
          await locks.getAcquiredLock('a round trip')
          counter[0] = count + 1
          Atomics.sub(counter, 1, 1)
          await lock.release()
        }
      }),
    )
    await Promise.all(workers.map((worker) => worker.ended))
    send('counted', counter[0])
  })

  assert.deepEqual(output, [['counted', 100]])
})

test('a worker terminated while it waits leaves no locks behind and blocks no other waiter', async (t) => {
  const output = await run(t, async ({ distLock, thread, send, url }) => {
    const locks = distLock(url, { retryDelay: 10 })
    const held = await locks.acquire('waited')
    const worker = thread({ url }, ({ distLock, send, url }) => {
      const locks = distLock(url, { retryDelay: 10 })
      for (let at = 0; at < 100; at++) locks.acquire('waited')
      locks.getAcquiredLock('a round trip').then(() => send('waits'))
    })
    await worker.waitFor('waits')
    const mine = locks.acquire('waited', { timeout: 15000 })

    await worker.terminate()
    await held.release()

    send('mine', Boolean(await mine))
    await (await mine).release()
  })

  assert.deepEqual(output, [['mine', true]])
  await eventually(async () => (await keys('waited')).length === 0, 'free')
})

test('a worker terminated during a sequential multi-lock leaves none of its locks behind', async (t) => {
  const output = await run(t, async ({ distLock, thread, until, send, url }) => {
    const locks = distLock(url)
    await locks.acquire('turn 2')
    const worker = thread({ url }, ({ distLock, url }) => {
      distLock(url).acquire(['turn 1', 'turn 2'], { inTurn: true })
    })
    await until(() => locks.getAcquiredLock('turn 1'))

    await worker.terminate()

    send('free', Boolean(await locks.acquire('turn 1', { timeout: 15000 })))
  })

  assert.deepEqual(output, [['free', true]])
})

test('locks held by a terminated worker remain until their ttl, like those of a dead process', async (t) => {
  const output = await run(t, async ({ distLock, thread, send, url }) => {
    const locks = distLock(url)
    const worker = thread({ url }, async ({ distLock, send, url }) => {
      const locks = distLock(url)
      await Promise.all(Array.from({ length: 50 }, (_, at) => locks.acquire(`held${at}`)))
      send('holds')
    })
    await worker.waitFor('holds')

    await worker.terminate()

    send('taken', await locks.acquire('held7', { timeout: 1000 }))
  })

  assert.deepEqual(output, [['taken', false]])
  assert.equal((await keys('held*')).length, 50)
})

test('a lock of a closed manager signals its expiry after a worker that shared its connection has exited', async (t) => {
  const child = runChild(t, { url: redis.url }, async ({ distLock, thread, send, url }) => {
    const locks = distLock(url)
    const worker = thread({ url }, async ({ distLock, send, url }) => {
      const locks = distLock(url)
      await locks.getAcquiredLock('a round trip')
      send('connected')
      setInterval(() => locks, 60000)
    })
    await worker.waitFor('connected')
    const lock = await locks.acquire('expiring', { ttl: 1000 })
    lock.signal.addEventListener('abort', () => send('lost', lock.signal.reason.code))

    await locks.close()
    await worker.terminate()
    setInterval(() => lock, 60000)
  })

  assert.deepEqual(await child.waitFor('lost'), ['lost', 'ERR_LOCK_LOST'])
})

test('undelivered grants of a terminated worker are released', async (t) => {
  await run(t, async ({ distLock, thread, until, url }) => {
    const locks = distLock(url)
    const worker = thread({ url }, async ({ distLock, send, url }) => {
      const locks = distLock(url)
      await locks.getAcquiredLock('before')
      for (let at = 0; at < 1000; at++) locks.acquire(`undelivered${at}`)
      process.nextTick(() => {
        send('requested')
        // Blocked, so that all 1000 completions wait for this thread.
        for (;;);
      })
    })
    await worker.waitFor('requested')
    await until(() => locks.getAcquiredLock('undelivered999'), 'granted')

    await worker.terminate()

    const isOurs = ({ name }) => name.startsWith('undelivered')
    await until(async () => !(await locks.query()).held.some(isOurs), 'released')
  })
})

test('a worker terminated in a callback releases the grants that no callback received', async (t) => {
  await run(t, async ({ thread, url }) => {
    const worker = thread({ url }, ({ distLock, send, url }) => {
      const locks = distLock(url)
      for (let at = 0; at < 100; at++) {
        locks.acquire(`callback${at}`, () => {
          send('called')
          for (;;);
        })
      }
    })
    await worker.waitFor('called')
    await worker.terminate()
  })

  await eventually(async () => (await keys('callback*')).length === 1, 'the others are released')
})

test('a worker terminated while completions stream into it does not crash the process', async (t) => {
  await run(t, async ({ thread, url }) => {
    for (let round = 0; round < 10; round += 2) {
      const worker = thread({ url }, async ({ distLock, send, url }) => {
        const locks = distLock(url)
        send('started')
        for (;;) {
          const calls = Array.from({ length: 1000 }, (_, at) =>
            locks.acquire(`stream${at}`, { ttl: 1000, maxRetries: 0 }).then((lock) => {
              if (lock) return lock.release()
            }),
          )
          await Promise.all(calls)
        }
      })
      await worker.waitFor('started')
      await new Promise((resolve) => setTimeout(resolve, 5 * round))
      await worker.terminate()
    }
  })

  await eventually(async () => (await keys('stream*')).length === 0, 'released')
})

test('25 workers started and terminated at any moment do not crash the process', async (t) => {
  const output = await run(t, async ({ distLock, thread, send, url }) => {
    const locks = distLock(url, { retryDelay: 5 })
    const held = await locks.acquire('contended')
    const one = async (number) => {
      const worker = thread({ url, number }, ({ distLock, send, url, number }) => {
        const locks = distLock(url, { retryDelay: 5 })
        for (let at = 0; at < 20; at++) locks.acquire('contended').then((lock) => lock.release())
        // A grant that is delivered just before termination is orphaned, and expires with its ttl.
        const options = { ttl: 1000 }
        locks.acquire(`own${number}`, options, (error, lock) => lock.release())
        send('started')
        // Some end by themselves, in the tick of their calls.
        if (number % 5 === 0) process.exit()
      })
      if (number % 2 === 0) await worker.waitFor('started').catch(() => {})
      else await new Promise((resolve) => setTimeout(resolve, number))
      await worker.terminate()
    }
    for (let batch = 0; batch < 25; batch += 5) {
      await Promise.all([0, 1, 2, 3, 4].map((at) => one(batch + at)))
    }

    await held.release()
    const lock = await locks.acquire('contended', { timeout: 15000 })
    send('alive', Boolean(lock))
    await lock.release()
  })

  assert.deepEqual(output, [['alive', true]])
  await eventually(async () => (await keys('own*')).length === 0, 'own released')
})

test('a worker that exits in the tick of its calls sends none of them and leaves no connection', async (t) => {
  const connections = async () => {
    const list = await redis.command('CLIENT', 'LIST')
    return list
      .split('\n')
      .filter((line) => / db=9 .*name=dist-lock|name=dist-lock:.*db=9 /.test(line))
  }
  const child = runChild(t, { url: `${redis.url}/9` }, async ({ thread, send, url }) => {
    const worker = thread({ url }, async ({ distLock, url }) => {
      const locks = distLock(url)
      await locks.getAcquiredLock('connected')
      locks.acquire('never sent')
      process.exit()
    })
    await worker.ended
    send('ended')
    // Keeps the process alive, so that only the worker's exit can close the connection.
    setTimeout(() => {}, 60000)
  })
  await child.waitFor('ended')

  await eventually(async () => (await connections()).length === 0, 'closed')
  // No later rollback may open a new connection.
  await sleep(300)
  assert.deepEqual(await connections(), [])
})

test('process.exit() with calls in flight in several threads does not crash', async (t) => {
  const { code, signal, errors } = await runChild(t, { url: redis.url }, async (here) => {
    const { distLock, thread, url } = here
    const locks = distLock(url)
    const start = ({ distLock, send, url }) => {
      const locks = distLock(url)
      for (let at = 0; at < 500; at++) locks.acquire(`exit${at}`, { ttl: 2000 })
      send('started')
    }
    const workers = [1, 2, 3].map(() => thread({ url }, start))
    await Promise.all(workers.map((worker) => worker.waitFor('started')))
    for (let at = 0; at < 500; at++) locks.acquire(`exit${at}`, { ttl: 2000 })
    await locks.getAcquiredLock('a round trip')
    process.exit(7)
  })

  assert.deepEqual({ code, signal, errors }, { code: 7, signal: null, errors: '' })
})

test('process.exit() completes while others release the locks that the process waits for', async (t) => {
  const locks = distLock(redis.url)
  // Repeated, because a release only sometimes coincides with the cancellation of the waiters.
  for (let time = 0; time < 3; time++) {
    const names = Array.from({ length: 200 }, (_, at) => `exit${time}-${at}`)
    const held = await Promise.all(names.map((name) => locks.acquire(name)))
    const child = runChild(t, { url: redis.url, names }, async ({ distLock, names, send, url }) => {
      const locks = distLock(url)
      await locks.request('subscribes', () => {})
      for (const name of names) {
        locks.acquire(name).then(() => process.exit(7))
        // Submits each call in its own turn of the event loop.
        await new Promise(setImmediate)
      }
      send('waits')
    })
    await child.waitFor('waits')

    for (const lock of held) await lock.release()

    const { code, signal, errors } = await child
    assert.deepEqual({ code, signal, errors }, { code: 7, signal: null, errors: '' })
  }
})

test('a worker that dies of an exception leaves the queue', async (t) => {
  const output = await run(t, async ({ distLock, thread, send, url }) => {
    const locks = distLock(url, { retryDelay: 10 })
    const held = await locks.acquire('thrown')
    const worker = thread({ url }, async ({ distLock, url }) => {
      const locks = distLock(url, { retryDelay: 10 })
      locks.acquire('thrown')
      await locks.getAcquiredLock('a round trip')
      throw new Error('on purpose')
    })
    worker.on('error', (error) => send('error', error.message))
    await worker.ended

    await held.release()

    const lock = await locks.acquire('thrown', { timeout: 15000 })
    send('acquired', await lock.release())
  })

  assert.deepEqual(output, [
    ['error', 'on purpose'],
    ['acquired', true],
  ])
})
