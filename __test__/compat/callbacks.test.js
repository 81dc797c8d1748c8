'use strict'

// Version 2's callback conventions.

const assert = require('node:assert/strict')
const { AsyncLocalStorage } = require('node:async_hooks')
const { callAsync, bothVersions, recordCall } = require('../support/both-versions.js')
const { test } = require('node:test')
const { runProgram } = require('../support/program.js')
const { sharedRedis } = require('../support/redis.js')
const { VERSIONS } = require('../support/versions.js')

const { each, same, differs } = bothVersions()

same('acquire calls back with null and a lock', async ({ locks }) =>
  recordCall((callback) => locks.acquire('a', 'me', callback)),
)

same(
  'acquire of a busy lock calls back with null and false',
  async ({ locks, distLock, client }) => {
    await callAsync(locks.acquire, 'a')

    return recordCall((callback) => distLock(client, { maxRetries: 0 }).acquire('a', callback))
  },
)

same('getAcquiredLock calls back with null and a lock', async ({ locks }) => {
  await callAsync(locks.acquire, 'a', 'me')

  return recordCall((callback) => locks.getAcquiredLock('a', callback))
})

same('getAcquiredLock of a free resource calls back with null and null', async ({ locks }) =>
  recordCall((callback) => locks.getAcquiredLock('a', callback)),
)

same('releaseLock calls back with null and true', async ({ locks }) => {
  const { id } = await callAsync(locks.acquire, 'a')

  return recordCall((callback) => locks.releaseLock('a', id, callback))
})

same('extendLock calls back with null and true', async ({ locks }) => {
  const { id } = await callAsync(locks.acquire, 'a')

  return recordCall((callback) => locks.extendLock('a', id, 1000, callback))
})

same(
  'releaseLock and extendLock call back with null and false for another id',
  async ({ locks }) => {
    const { id } = await callAsync(locks.acquire, 'a')

    return [
      await recordCall((callback) => locks.releaseLock('a', `${id}x`, callback)),
      await recordCall((callback) => locks.extendLock('a', `${id}x`, 1000, callback)),
      await recordCall((callback) => locks.releaseLock('free', id, callback)),
      await recordCall((callback) => locks.extendLock('free', id, 1000, callback)),
    ]
  },
)

same("a lock's release and extend call back like the manager's", async ({ locks }) => {
  const lock = await callAsync(locks.acquire, 'a')

  return [
    await recordCall((callback) => lock.extend(1000, callback)),
    await recordCall((callback) => lock.release(callback)),
    await recordCall((callback) => lock.release(callback)),
    await recordCall((callback) => lock.extend(1000, callback)),
  ]
})

same("a Redis error is the callback's only argument", async ({ locks, redis }) => {
  await redis.command('SET', 'lock:a', 'no hash')

  return [
    await recordCall((callback) => locks.getAcquiredLock('a', callback)),
    await recordCall((callback) => locks.releaseLock('a', 'id', callback)),
    await recordCall((callback) => locks.extendLock('a', 'id', 1000, callback)),
  ]
})

same("a Redis error is the only argument of an acquire's callback", async ({ locks, redis }) => {
  await redis.command('CONFIG', 'SET', 'maxmemory', '1')
  try {
    return await recordCall((callback) => locks.acquire('a', callback))
  } finally {
    await redis.command('CONFIG', 'SET', 'maxmemory', '0')
  }
})

each('a callback is called exactly once, however many calls there are', async ({ locks }) => {
  const calls = await Promise.all(
    Array.from({ length: 300 }, (_, index) =>
      recordCall((callback) => locks.acquire(`a${index}`, callback)),
    ),
  )

  for (const { calls: called } of calls) assert.equal(called.length, 1)
})

differs('a callback runs in the async context of its call', async ({ locks }) => {
  const storage = new AsyncLocalStorage()

  const seen = await new Promise((resolve, reject) => {
    storage.run('first', () => {
      locks.acquire('a', (error, lock) => {
        if (error) return reject(error)
        const first = storage.getStore()
        storage.run('second', () => lock.release(() => resolve([first, storage.getStore()])))
      })
    })
  })

  assert.deepEqual(seen, ['first', 'second'])
})

each("a callback may call the lock's methods synchronously", async ({ locks }) => {
  const words = await new Promise((resolve, reject) => {
    const events = []
    locks.acquire('a', (error, lock) => {
      if (error) return reject(error)
      events.push('acquired')
      lock.extend(1000, (error, extended) => {
        if (error) return reject(error)
        events.push(extended)
        lock.release((error, released) => {
          if (error) return reject(error)
          events.push(released)
          locks.acquire('a', (error, again) => resolve([...events, again.acquiredOnAttempt]))
        })
      })
    })
  })

  assert.deepEqual(words, ['acquired', true, true, 1])
})

// Exceptions thrown by callbacks.

const redis = sharedRedis()

/** Runs a program with each version and returns both outcomes. */
async function runOnBothVersions(t, main) {
  await redis.command('FLUSHALL')
  const outcomes = []
  for (const version of VERSIONS) {
    outcomes.push(await runProgram(t, { version, kind: 'redis-3.1', port: redis.port }, main))
    await redis.command('FLUSHALL')
  }
  return outcomes
}

test('a value thrown by a callback becomes an uncaughtException unchanged', async (t) => {
  const outcomes = await runOnBothVersions(t, ({ locks, client, send }) => {
    const values = [new Error('thrown'), 'a text', { an: 'object' }, null, undefined, 0]
    let turn = 0
    process.on('unhandledRejection', () => send('unhandledRejection'))
    process.on('uncaughtException', (error, origin) => {
      send('uncaughtException', origin, error === values[turn++])
      next()
    })
    next()

    function next() {
      if (turn === values.length) return client.quit()
      locks.acquire(`a${turn}`, () => {
        throw values[turn]
      })
    }
  })

  for (const { messages, code } of outcomes) {
    assert.deepEqual(messages, Array(6).fill(['uncaughtException', 'uncaughtException', true]))
    assert.equal(code, 0)
  }
})

test('exceptions become uncaughtExceptions for every method, including callbacks for Redis errors', async (t) => {
  const outcomes = await runOnBothVersions(t, ({ locks, client, send }) => {
    const thrown = new Error('thrown')
    process.on('uncaughtException', (error) => {
      send(error === thrown)
      remainingCalls.shift()?.()
    })
    const fail = () => {
      throw thrown
    }
    const remainingCalls = [
      () => locks.getAcquiredLock('a', fail),
      () => locks.releaseLock('a', 'id', fail),
      () => locks.extendLock('a', 'id', 1000, fail),
      () => client.set('lock:text', 'text', () => locks.getAcquiredLock('text', fail)),
      () => locks.acquire('b', (error, lock) => lock.extend(1000, fail)),
      () => locks.acquire('c', (error, lock) => lock.release(fail)),
      () => client.quit(),
    ]
    locks.acquire('a', fail)
  })

  for (const { messages, code } of outcomes) {
    assert.deepEqual(messages, Array(7).fill([true]))
    assert.equal(code, 0)
  }
})

test('an exception in a callback goes to the domain in which the call was made', async (t) => {
  const outcomes = await runOnBothVersions(t, ({ locks, client, send }) => {
    const domain = require('node:domain').create()
    domain.on('error', (error) => {
      send('domain', error.message)
      client.quit()
    })
    domain.run(() => {
      locks.acquire('a', () => {
        throw new Error('thrown')
      })
    })
  })

  for (const { messages, code, errors } of outcomes) {
    assert.deepEqual(messages, [['domain', 'thrown']], errors)
    assert.equal(code, 0)
  }
})

// Version 2 on redis-3.1 lost replies here, because the exception unwound the client's parser.
test('after a callback throws, the remaining callbacks run once each and in order', async (t) => {
  await redis.command('FLUSHALL')
  const options = { version: 'version 3', kind: 'redis-3.1', port: redis.port }

  const { messages, code } = await runProgram(t, options, ({ locks, client, send }) => {
    const invoked = []
    const thrown = []
    process.on('uncaughtException', (error) => {
      thrown.push(error.message)
      reportWhenDone()
    })
    for (let index = 0; index < 30; index++) {
      locks.acquire(`a${index}`, () => {
        invoked.push(index)
        setImmediate(reportWhenDone)
        if (index % 3 === 0) throw new Error(`${index}`)
      })
    }

    function reportWhenDone() {
      if (invoked.length < 30 || thrown.length < 10 || client.closing) return
      send(invoked, thrown)
      client.quit()
    }
  })

  const all = Array.from({ length: 30 }, (_, index) => index)
  const thrown = all.filter((index) => index % 3 === 0).map(String)
  assert.deepEqual(messages, [[all, thrown]])
  assert.equal(code, 0)
})

test('without an uncaughtException listener, the process exits with the error and its stack', async (t) => {
  const outcomes = await runOnBothVersions(t, ({ locks }) => {
    locks.acquire('a', function namedInTheStack() {
      throw new Error('thrown in a callback')
    })
  })

  for (const { code, errors } of outcomes) {
    assert.notEqual(code, 0)
    assert.match(errors, /Error: thrown in a callback\n\s+at namedInTheStack/)
    assert.doesNotMatch(errors, /unhandled/i)
  }
})
