'use strict'

// Functions that supply credentials.
//
// Known limits that do not affect safety:
// - A function that hangs costs up to `connectTimeout`, and one that fails after seconds may be reported as
//   not having returned. It is called without `this`.
// - While Redis rejects its result and the manager needs Pub/Sub, it is called once a second until the
//   manager closes.
// - Each thread has its own connections when a function supplies the password.

const assert = require('node:assert/strict')
const { test, after } = require('node:test')
const { threadId } = require('node:worker_threads')
const distLock = require('../../index.js')
const { certificates } = require('../support/certificates.js')
const { runChild } = require('../support/child.js')
const { assertLockError, failure } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const LIMITS = { connectTimeout: 600, commandTimeout: 600 }
const ADA = { username: 'ada', password: 'secret' }

const redis = sharedRedis({
  users: { default: 'on >default ~* &* +@all', ada: 'on >secret ~* &* +@all' },
})

/** Settings for `server`, extended with `more`. */
const settings = (server, more) => ({ host: '127.0.0.1', port: server.port, ...more })

const PROVIDERS = {
  'credentials as a promise': { credentials: async () => ADA },
  'credentials synchronously': { credentials: () => ADA },
  'a password synchronously': { password: () => 'default' },
  'a password as a promise': { password: async () => 'default' },
  'the password of a named user': { username: 'ada', password: async () => 'secret' },
}

for (const [name, more] of Object.entries(PROVIDERS)) {
  test(`a function may return ${name}`, async () => {
    const lock = await distLock(settings(redis, more)).acquire('a', { timeout: 5000 })

    assert.equal(await lock.release(), true)
  })
}

test('the credentials function is called once per connection, and not before the first call', async (t) => {
  const proxy = await startProxy(t, redis)
  let calls = 0
  const credentials = () => {
    calls++
    return ADA
  }
  const locks = distLock(settings(proxy, { credentials }))
  assert.equal(calls, 0)

  await locks.getAcquiredLock('a')
  for (let call = 0; call < 50; call++) await locks.getAcquiredLock('a')
  // A brief machine stall can cause a second connection attempt.
  assert.ok(calls >= 1 && calls <= proxy.connections, `called ${calls} times`)

  const before = calls
  proxy.hangUp()
  await locks.getAcquiredLock('a')
  assert.ok(calls > before)
})

const CALLBACK_SETTINGS = {
  'the credentials': ({ port }) => ({ port, credentials: { username: 'ada', password: 'secret' } }),
  'the certificate': ({ tlsPort }) => ({ port: tlsPort, tls: { ca: certificates().ca.cert } }),
}

for (const [what, settings] of Object.entries(CALLBACK_SETTINGS)) {
  test(`a lock is renewed while the event loop is blocked, even if connecting needs a callback for ${what}`, async (t) => {
    const server = await startRedis(t, { tls: true, users: { ada: 'on >secret ~* &* +@all' } })
    const { messages } = await runChild(
      t,
      settings(server),
      async ({ distLock, send, ...given }) => {
        const { port, credentials, tls } = given
        const callbacks = credentials
          ? { credentials: () => credentials }
          : { tls: { ...tls, checkServerIdentity() {} } }
        const locks = distLock({ host: '127.0.0.1', port, ...callbacks })
        const lock = await locks.acquire('a', { ttl: 1000, autoExtend: true })
        const end = performance.now() + 1500
        while (performance.now() < end);
        send(lock.remaining > 0, await lock.release())
      },
    )

    assert.deepEqual(messages, [[true, true]])
  })
}

test('an expired token is replaced on reconnect', async (t) => {
  const server = await startRedis(t, { users: { ada: 'on >first ~* &* +@all' } })
  const proxy = await startProxy(t, server)
  let password = 'first'
  const locks = distLock(settings(proxy, { username: 'ada', password: () => password }))
  await locks.getAcquiredLock('a')

  password = 'second'
  await server.command('ACL', 'SETUSER', 'ada', 'resetpass', '>second')
  proxy.hangUp()

  assert.equal(await locks.getAcquiredLock('a'), null)
})

test('rejected credentials are fetched again, and the call succeeds', async (t) => {
  const server = await startRedis(t, { users: { ada: 'on >second ~* &* +@all' } })
  let calls = 0
  const password = () => (++calls < 3 ? 'first' : 'second')
  const locks = distLock(settings(server, { username: 'ada', password }))

  assert.equal(await locks.getAcquiredLock('a'), null)
  assert.equal(calls, 3)
})

test('a new password from a function is retried until Redis accepts it', async (t) => {
  const server = await startRedis(t, { password: 'old' })
  let calls = 0
  const password = () => {
    if (++calls === 2) server.command('CONFIG', 'SET', 'requirepass', 'new')
    return 'new'
  }
  const lock = await distLock(settings(server, { password })).acquire('a')

  assert.equal(await lock.release(), true)
})

test('permanently wrong credentials fail a call at its deadline, after few attempts', async () => {
  let calls = 0
  const credentials = () => {
    calls++
    return { username: 'ada', password: 'wrong' }
  }
  const locks = distLock(settings(redis, { credentials }), { connectTimeout: 1500 })

  const started = performance.now()
  const error = await failure(locks.acquire('a'), 1500)
  const elapsed = performance.now() - started
  const limited = await failure(locks.acquire('a', { timeout: 1000 }), 1000)

  for (const one of [error, limited]) {
    assertLockError(one, {
      code: 'ERR_LOCK_REDIS',
      redisCode: 'WRONGPASS',
      cause: 'WRONGPASS',
      resource: 'a',
    })
    assert.doesNotMatch(`${one.stack} ${one.cause.message}`, /wrong['" ]/)
  }
  assert.ok(elapsed >= 1490, `it gave up after ${elapsed} ms`)
  assert.ok(calls > 2 && calls < 40, `called ${calls} times`)
})

const FAILING = {
  rejects: async () => {
    throw new Error('no token today')
  },
  throws: () => {
    throw new Error('no token today')
  },
}

for (const [how, credentials] of Object.entries(FAILING)) {
  test(`a credentials function that ${how} causes a LockError with the reason`, async () => {
    const locks = distLock(settings(redis, { credentials }), LIMITS)

    const error = await failure(locks.acquire('a'), LIMITS.connectTimeout)

    const cause = /no token today/
    assertLockError(error, { code: 'ERR_LOCK_UNREACHABLE', cause, resource: 'a' })
  })
}

/** Values that throw when they are converted to a string. */
const UNPRINTABLE = {
  'a symbol': Symbol('no token today'),
  'an object without a prototype': Object.create(null),
}

for (const [name, thrown] of Object.entries(UNPRINTABLE)) {
  test(`a credentials function that throws ${name} causes a LockError, not a crash`, async () => {
    const credentials = () => {
      throw thrown
    }
    const locks = distLock(settings(redis, { credentials }), LIMITS)

    const error = await failure(locks.acquire('a'), LIMITS.connectTimeout)

    assertLockError(error, {
      code: 'ERR_LOCK_UNREACHABLE',
      cause: /credentials/,
      resource: 'a',
    })
  })
}

const INVALID_PROVIDERS = {
  undefined: () => undefined,
  null: () => null,
  'an empty object': () => ({}),
  'a number for a password': () => ({ password: 42 }),
  'a number for a user': () => ({ username: 42, password: 'x' }),
  'a rejection with undefined': () => Promise.reject(),
  'a rejection with null': () => Promise.reject(null),
}

for (const [name, credentials] of Object.entries(INVALID_PROVIDERS)) {
  test(`a credentials function that returns ${name} causes a LockError, not a crash`, async () => {
    const locks = distLock(settings(redis, { credentials }), LIMITS)

    const error = await failure(locks.acquire('a'), LIMITS.connectTimeout)

    assert.ok(error instanceof distLock.LockError, String(error))
    assert.match(error.code, /^ERR_LOCK_(UNREACHABLE|REDIS)$/)
  })
}

test('a non-string password is rejected without being shown', async () => {
  const credentials = () => ({ username: 'ada', password: { text: 'secret' } })

  const error = await failure(
    distLock(settings(redis, { credentials }), LIMITS).acquire('a'),
    LIMITS.connectTimeout,
  )

  const cause = /^(?!.*secret).*`password`.*string.*object/
  assertLockError(error, { code: 'ERR_LOCK_UNREACHABLE', cause, resource: 'a' })
})

test('a string in place of a credentials object is rejected instead of skipping authentication', async () => {
  const open = await startRedis({ after })
  const locks = distLock(settings(open, { credentials: () => 'secret' }), LIMITS)

  const error = await failure(locks.acquire('a'), LIMITS.connectTimeout)

  const cause = /^(?!.*secret['"]).*username, password.*string/
  assertLockError(error, { code: 'ERR_LOCK_UNREACHABLE', cause, resource: 'a' })
})

test('calls time out on schedule if the credentials function never settles', async () => {
  const credentials = () => new Promise(() => {})
  const locks = distLock(settings(redis, { credentials }), LIMITS)

  const errors = await Promise.all([
    failure(locks.acquire('a'), LIMITS.connectTimeout),
    failure(locks.acquire('b', { timeout: 100 }), 100),
    failure(locks.releaseLock('c', 'id'), LIMITS.connectTimeout),
  ])

  for (const { code } of errors) assert.equal(code, 'ERR_LOCK_UNREACHABLE')
  assert.match(errors[0].message, /credentials provider/)
})

test('the error names a credentials function that never settles, in a Cluster with several seeds', async () => {
  const cluster = ['127.0.0.1', 'localhost'].map((host) => ({ host, port: redis.port }))
  const locks = distLock({ cluster, credentials: () => new Promise(() => {}) }, LIMITS)

  await assert.rejects(locks.acquire('a'), /credentials provider/)
})

test('calls succeed once a failing credentials function recovers', async () => {
  let calls = 0
  const credentials = async () => {
    if (++calls < 3) throw new Error('not yet')
    return ADA
  }
  const locks = distLock(settings(redis, { credentials }))

  assert.equal(await locks.getAcquiredLock('a'), null)
  assert.equal(calls, 3)
})

test('a credentials function may itself take a lock', async () => {
  const inner = distLock('memory:credentials')
  const credentials = async () => {
    const lock = await inner.acquire('token')
    await lock.release()
    return ADA
  }

  assert.equal(await distLock(settings(redis, { credentials })).getAcquiredLock('a'), null)
})

test('a credentials function is called in the thread that supplied it', async (t) => {
  const program = async ({ thread, send, port }) => {
    const start = async ({ distLock, send, port }) => {
      const { threadId } = require('node:worker_threads')
      let calledIn
      const credentials = () => {
        calledIn = threadId
        return { username: 'ada', password: 'secret' }
      }
      const locks = distLock({ host: '127.0.0.1', port, credentials })
      await locks.getAcquiredLock('a')
      send('called in', calledIn === threadId)
    }
    const workers = [1, 2, 3].map(() => thread({ port }, start))
    for (const worker of workers) send(...(await worker.waitFor('called in')))
  }

  const { messages, code } = await runChild(t, { port: redis.port }, program)

  assert.equal(threadId, 0)
  assert.deepEqual([messages, code], [Array(3).fill(['called in', true]), 0])
})

test('terminating a worker while its credentials function is pending does not crash the process', async (t) => {
  const program = async ({ distLock, thread, send, port }) => {
    for (let round = 0; round < 10; round++) {
      const worker = thread({ port }, ({ distLock, send, port }) => {
        const credentials = () => {
          send('called')
          return new Promise(() => {})
        }
        distLock({ host: '127.0.0.1', port, credentials }).acquire('a')
      })
      await worker.waitFor('called')
      await worker.terminate()
    }
    const password = () => 'default'
    const locks = distLock({ host: '127.0.0.1', port, password })
    send('works', await locks.getAcquiredLock('a'))
  }

  const { messages, code, signal } = await runChild(t, { port: redis.port }, program)

  assert.deepEqual([messages, code, signal], [[['works', null]], 0, null])
})

test('a credentials function is not garbage-collected while a manager or lock needs it', async (t) => {
  const proxy = await startProxy(t, redis)
  const child = runChild(
    t,
    { port: proxy.port },
    async ({ distLock, send, port }) => {
      const acquire = () => {
        const credentials = () => ({ username: 'ada', password: 'secret' })
        return distLock({ host: '127.0.0.1', port, credentials }).acquire('lives')
      }
      const lock = await acquire()
      send('acquired')
      for (let turn = 0; turn < 20; turn++) {
        global.gc()
        await new Promise((resolve) => setTimeout(resolve, 10))
      }
      send('released', await lock.release())
    },
    ['--expose-gc'],
  )
  await child.waitFor('acquired')

  proxy.hangUp()

  assert.deepEqual(await child.waitFor('released'), ['released', true])
})

test('an extension sent among many calls succeeds while the event loop is blocked', async () => {
  const locks = distLock(settings(redis, { password: () => 'default' }), { ttl: 1000 })
  const lock = await locks.acquire('among many')
  const reads = Array.from({ length: 9 }, () => locks.getAcquiredLock('another'))

  const extended = lock.extend(60000)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1100)

  assert.equal(await extended, true)
  await Promise.all([...reads, lock.release()])
})

test('the credentials function is not called while a connection is open', async () => {
  let calls = 0
  const locks = distLock(settings(redis, { password: () => (calls++, 'default') }))
  const many = Array.from({ length: 30 }, (_, number) => locks.acquire(`burst:${number}`))
  const [lock] = await Promise.all(many)
  calls = 0

  assert.equal(await lock.extend(5000), true)

  assert.equal(calls, 0)
})

test('a password function that returns undefined at first is called again', async () => {
  const passwords = [undefined, 'default']

  assert.ok(await distLock(settings(redis, { password: () => passwords.shift() })).acquire('soon'))
})
