'use strict'

// What keeps a process alive, and what it still does when it exits.

const assert = require('node:assert/strict')
const { test, beforeEach } = require('node:test')
const { eventually } = require('../support/outcome.js')
const { runProgram } = require('../support/program.js')
const { freePort, sharedRedis } = require('../support/redis.js')
const { VERSIONS } = require('../support/versions.js')

const redis = sharedRedis()
beforeEach(() => redis.command('FLUSHALL'))

/** With the other clients, version 2 has its own quirks on close. */
const KINDS = {
  'version 2': ['redis-3.1'],
  'version 3': ['redis-0.12', 'redis-3.1', 'ioredis-5'],
}

/** Runs a program concurrently for every combination of version, client and close method. */
async function runAll(t, main, { closers = [undefined], versions = VERSIONS, ...others } = {}) {
  const runs = []
  for (const version of versions) {
    for (const kind of KINDS[version]) {
      for (const closer of closers) {
        const name = `resource ${runs.length}`
        const options = { version, kind, port: redis.port, closer, name, ...others }
        runs.push(runProgram(t, options, main).then((outcome) => ({ ...options, ...outcome })))
      }
    }
  }
  return Promise.all(runs)
}

/** Asserts that the process exited by itself, with code 0 and nothing on stderr. */
function assertCleanExit(outcome) {
  const { version, kind, closer } = outcome
  const who = `${version} on ${kind}, ${closer ?? 'not closed'}`
  assert.equal(outcome.signal, null, `${who}: did not end`)
  assert.equal(outcome.code, 0, `${who}: ${outcome.errors}`)
  assert.equal(outcome.errors, '', who)
}

const CLOSERS = ['quit', 'end']

test('a process stays alive while its client is open, though nothing is pending', async (t) => {
  const outcomes = await runAll(t, ({ locks, name, send }) => {
    locks.acquire(name, (error, lock) => {
      lock.release(() => {
        // Fires only if something else keeps the process alive.
        setTimeout(() => process.exit(send('alive')), 200).unref()
      })
    })
  })

  for (const { messages } of outcomes) assert.deepEqual(messages, [['alive']])
})

test('a process stays alive while it waits for a lock', async (t) => {
  const outcomes = await runAll(t, ({ locks, name, send }) => {
    locks.acquire(name, () => {
      locks.acquire(name, () => send('impossible'))
      setTimeout(() => process.exit(send('alive')), 200).unref()
    })
  })

  for (const { messages } of outcomes) assert.deepEqual(messages, [['alive']])
})

test('a process exits after its client is closed while a lock is held', async (t) => {
  const outcomes = await runAll(
    t,
    ({ locks, close, name }) => {
      locks.acquire(name, () => setImmediate(() => close()))
    },
    { closers: CLOSERS },
  )

  outcomes.forEach(assertCleanExit)
})

test('a process exits after its client is closed while an acquire is waiting', async (t) => {
  const outcomes = await runAll(
    t,
    ({ locks, close, name }) => {
      locks.acquire(name, () => {
        locks.acquire(name, () => {})
        setTimeout(() => close(), 20)
      })
    },
    { closers: CLOSERS },
  )

  outcomes.forEach(assertCleanExit)
})

test('each waiter gets exactly one error when the client is closed', async (t) => {
  const outcomes = await runAll(
    t,
    ({ locks, close, name, send }) => {
      locks.acquire(name, () => {
        locks.acquire(name, (...args) => send(args.length, args[0].code))
        locks.acquire(name).catch((error) => send('promise', error.code))
        setTimeout(() => close(), 20)
      })
    },
    { closers: CLOSERS, versions: ['version 3'] },
  )

  for (const outcome of outcomes) {
    assertCleanExit(outcome)
    assert.deepEqual(outcome.messages.slice().sort(), [
      [1, 'ERR_LOCK_CLOSED'],
      ['promise', 'ERR_LOCK_CLOSED'],
    ])
  }
})

test('a release and a quit in one tick still release', async (t) => {
  const outcomes = await runAll(t, ({ locks, client, name, send }) => {
    locks.acquire(name, (error, lock) => {
      lock.release((...args) => send(...args))
      client.quit()
    })
  })

  for (const outcome of outcomes) {
    assertCleanExit(outcome)
    assert.deepEqual(outcome.messages, [[null, true]])
    assert.equal(await redis.command('EXISTS', `lock:${outcome.name}`), 0)
  }
})

test('a release without a callback and a quit in one tick still release', async (t) => {
  const outcomes = await runAll(
    t,
    ({ locks, client, name }) => {
      locks.acquire(name, (error, lock) => {
        lock.release()
        client.quit()
      })
    },
    { versions: ['version 3'] },
  )

  for (const outcome of outcomes) {
    assertCleanExit(outcome)
    assert.equal(await redis.command('EXISTS', `lock:${outcome.name}`), 0)
  }
})

test('a release and a quit in the first tick, before any connection, still release', async (t) => {
  for (let index = 0; index < 4; index++) {
    await redis.command('HSET', `lock:resource ${index}`, 'id', 'left over', 'owner', '')
  }

  const outcomes = await runAll(t, ({ locks, client, name, send }) => {
    locks.releaseLock(name, 'left over', (...args) => send(...args))
    client.quit()
  })

  for (const outcome of outcomes) {
    assert.equal(await redis.command('EXISTS', `lock:${outcome.name}`), 0, outcome.kind)
    assertCleanExit(outcome)
    assert.deepEqual(outcome.messages, [[null, true]])
  }
})

test('an acquire and a quit in one tick call back once, with a result that matches Redis', async (t) => {
  const outcomes = await runAll(
    t,
    ({ locks, client, name, send }) => {
      locks.getAcquiredLock(name, () => {
        locks.acquire(name, (error, lock) => send(error ? error.code : lock.id))
        client.quit()
      })
    },
    { versions: ['version 3'] },
  )

  for (const outcome of outcomes) {
    assertCleanExit(outcome)
    const holder = await redis.command('HGET', `lock:${outcome.name}`, 'id')
    assert.deepEqual(outcome.messages, [[holder ?? 'ERR_LOCK_CLOSED']])
  }
})

test('process.exit() ends a process at once, whatever is pending', async (t) => {
  const outcomes = await runAll(t, ({ locks, name, send }) => {
    locks.acquire(name, () => {
      for (let index = 0; index < 100; index++) locks.acquire(name, () => send('impossible'))
      setTimeout(() => process.exit(7), 20)
    })
  })

  for (const { messages, code, signal } of outcomes)
    assert.deepEqual([messages, code, signal], [[], 7, null])
})

test("an 'exit' listener can release a lock, whenever the listener was added", async (t) => {
  const outcomes = await runAll(t, ({ locks, name }) => {
    locks.acquire(name, (error, lock) => {
      process.on('exit', () => lock.release(() => {}))
      process.exit()
    })
  })

  for (const outcome of outcomes) {
    assertCleanExit(outcome)
    const who = `${outcome.version} on ${outcome.kind}`
    assert.equal(await redis.command('EXISTS', `lock:${outcome.name}`), 0, who)
  }
})

test('a release just before or during exit frees the lock, even if the client has buffered commands', async (t) => {
  const outcomes = await runAll(
    t,
    ({ locks, client, name, send }) => {
      locks.acquire(['before', 'after'].map((when) => `${name} ${when}`)).then(({ locks }) => {
        client.once('reconnecting', () => {
          client.set('written', 'never', () => {})
          locks[0].release(() => send('impossible'))
          process.on('exit', () => locks[1].release(() => send('impossible')))
          process.exit()
        })
        client.stream.destroy()
      })
    },
    { versions: ['version 3'] },
  )

  for (const outcome of outcomes) {
    assertCleanExit(outcome)
    assert.deepEqual(outcome.messages, [])
    const isFree = async () => (await redis.command('KEYS', `lock:${outcome.name} *`)).length === 0
    await eventually(isFree, outcome.kind)
  }
})

test('process.exit() in a callback rolls back the grants that no callback has received', async (t) => {
  const locksLeft = async () => {
    const outcomes = await runAll(
      t,
      ({ locks, name }) => {
        for (let index = 0; index < 100; index++) {
          locks.acquire(`${name} ${index}`, () => process.exit())
        }
      },
      { versions: ['version 3'] },
    )
    outcomes.forEach(assertCleanExit)
    const left = outcomes.map(({ name }) => redis.command('KEYS', `lock:${name} *`))
    const counts = (await Promise.all(left)).map((keys) => keys.length)
    await redis.command('FLUSHALL')
    return Math.max(...counts)
  }

  // Retry, because an exiting process waits only 100 ms for Redis and a machine stall can exceed that.
  const left = []
  while (left.length < 5 && left.at(-1) !== 1) left.push(await locksLeft())

  assert.equal(left.at(-1), 1, `locks left: ${left}`)
})

test('a program without an error listener survives an unreachable server', async (t) => {
  const outcomes = await runAll(
    t,
    ({ locks, client, send }) => {
      locks.getAcquiredLock('a', () => {})
      client.on('reconnecting', () => process.exit(send('survived')))
    },
    { port: await freePort() },
  )

  for (const { messages, errors } of outcomes) {
    assert.deepEqual(messages, [['survived']])
    assert.equal(errors, '')
  }
})

test('without a client, a process exits when no call is pending, even with a lock held', async (t) => {
  const options = { version: 'version 3', kind: 'redis-3.1', port: redis.port, url: redis.url }

  const outcome = await runProgram(t, options, async ({ client, distLock, url, send }) => {
    client.end(true)
    // On a slow machine, such a short TTL triggers a warning.
    process.removeAllListeners('warning')
    const locks = distLock(url)
    const lock = await locks.acquire('without a client', { ttl: 300 })
    const waited = await locks.acquire('without a client')
    send(lock.id !== waited.id)
  })

  assertCleanExit(outcome)
  assert.deepEqual(outcome.messages, [[true]])
})
