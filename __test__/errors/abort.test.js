'use strict'

// Guarantee 12 of docs/guarantees.md: an abort ends an acquire at once, and leaves nothing in
// Redis.

const assert = require('node:assert/strict')
const { getEventListeners, once, setMaxListeners } = require('node:events')
const { test } = require('node:test')
const distLock = require('../../index.js')
const { eventually, failure } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { freePort, sharedRedis, startRedis } = require('../support/redis.js')

const REASON = new Error('not needed any more')

const redis = sharedRedis()

let resources = 0
/** Returns a resource name that no other test uses. */
const newResource = () => `resource${++resources}`

async function isFree(resource) {
  return (await redis.command('EXISTS', `lock:${resource}`)) === 0
}

/** A manager behind a proxy, connected. */
async function setUp(t, options) {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url, options)
  await locks.getAcquiredLock('before')
  return { proxy, locks }
}

test('an abort rejects with the reason of the signal itself', async () => {
  const locks = distLock(redis.url)
  const resource = newResource()
  await locks.acquire(resource)

  for (const reason of [REASON, 'a text', 0, null, { an: 'object' }]) {
    const controller = new AbortController()
    const waiting = locks.acquire(resource, { signal: controller.signal })
    controller.abort(reason)

    const [{ status, reason: got }] = await Promise.allSettled([waiting])
    assert.deepEqual([status, got], ['rejected', reason])
  }
})

test('an already aborted signal rejects with its reason and sends no request', async (t) => {
  const { proxy, locks } = await setUp(t)
  let requests = 0
  proxy.on('request', () => requests++)

  for (const reason of [REASON, null, 0]) {
    const waiting = locks.acquire('a', { signal: AbortSignal.abort(reason) })

    const [{ status, reason: got }] = await Promise.allSettled([waiting])
    assert.deepEqual([status, got], ['rejected', reason])
  }
  assert.equal(requests, 0)
})

test('AbortSignal.timeout() ends an acquire with its TimeoutError', async () => {
  const locks = distLock(redis.url)
  const resource = newResource()
  await locks.acquire(resource)

  const error = await failure(locks.acquire(resource, { signal: AbortSignal.timeout(50) }), 50)

  assert.equal(error.name, 'TimeoutError')
})

test('an abort without a reason is an AbortError', async () => {
  const locks = distLock(redis.url)
  const resource = newResource()
  await locks.acquire(resource)
  const controller = new AbortController()
  const signal = Object.defineProperty(controller.signal, 'reason', { value: undefined })
  const waiting = new Promise((resolve) => locks.acquire(resource, { signal }, resolve))

  controller.abort()

  assert.equal((await waiting).name, 'AbortError')
  assert.equal((await failure(locks.acquire(resource, { signal }), 0)).name, 'AbortError')
  const request = locks.request(resource, { signal }, assert.fail)
  assert.equal((await failure(request, 0)).name, 'AbortError')
})

test('an abort with a falsy reason is an AbortError for a callback', async () => {
  const locks = distLock(redis.url)
  const resource = newResource()
  await locks.acquire(resource)

  for (const reason of [null, 0, '']) {
    for (const options of [{}, { inTurn: true }]) {
      const controller = new AbortController()
      const { signal } = controller
      const waiting = new Promise((resolve) =>
        locks.acquire([resource], { signal, ...options }, resolve),
      )
      controller.abort(reason)

      assert.equal((await waiting)?.name, 'AbortError')
    }
  }
})

test('an abort ends an acquire even if an earlier listener stops propagation', async () => {
  const locks = distLock(redis.url)
  const resource = newResource()
  await locks.acquire(resource)
  const controller = new AbortController()
  const { signal } = controller
  signal.addEventListener('abort', (event) => event.stopImmediatePropagation())
  const waiting = locks.acquire(resource, { signal })

  controller.abort(REASON)

  assert.equal(await failure(waiting, 0), REASON)
})

test('a signal without addEventListener is a TypeError, and nothing is acquired', async () => {
  const locks = distLock(redis.url)
  const resource = newResource()
  const signal = { aborted: false }
  const isTypeError = {
    name: 'TypeError',
    message: /`signal`.*AbortSignal.*object/,
  }

  await assert.rejects(locks.acquire(resource, { signal }), isTypeError)
  await assert.rejects(locks.request(resource, { signal }, assert.fail), isTypeError)

  await locks.getAcquiredLock('a round trip later')
  assert.ok(await isFree(resource))
})

test('a signal whose addEventListener throws fails the call, and nothing is acquired', async () => {
  const locks = distLock(redis.url)
  const resource = newResource()
  const { signal } = new AbortController()
  signal.addEventListener = () => {
    throw REASON
  }

  assert.equal(await failure(locks.acquire(resource, { signal }), 0), REASON)

  await locks.getAcquiredLock('a round trip later')
  assert.ok(await isFree(resource))
})

test('an abort while the command is in flight leaves no key behind', async (t) => {
  const { proxy, locks } = await setUp(t)
  const resource = newResource()
  const monitor = await redis.monitor()
  t.after(() => monitor.stop())
  const controller = new AbortController()
  let pass
  proxy.delay.request = new Promise((resolve) => (pass = resolve))
  const acquired = locks.acquire(resource, { signal: controller.signal })
  await once(proxy, 'request')

  controller.abort(REASON)

  assert.equal(await failure(acquired, 50), REASON)
  pass()
  const isWrite = (line) => /lua\] "HM?SET"/i.test(line) && line.includes(resource)
  await eventually(async () => (await monitor.lines()).some(isWrite), 'granted')
  await eventually(() => isFree(resource), 'released')
})

test('an abort while the reply is in flight leaves no key behind', async (t) => {
  const { proxy, locks } = await setUp(t)
  const resource = newResource()
  let pass
  proxy.delay.reply = new Promise((resolve) => (pass = resolve))
  const controller = new AbortController()
  const acquired = locks.acquire(resource, { signal: controller.signal })
  await once(proxy, 'reply')
  assert.equal(await isFree(resource), false)

  controller.abort(REASON)

  assert.equal(await failure(acquired, 50), REASON)
  pass()
  await eventually(() => isFree(resource), 'released')
})

test('an abort when the reply is lost leaves no key behind', async (t) => {
  const { proxy, locks } = await setUp(t, { commandTimeout: 1000, connectTimeout: 1500 })
  const resource = newResource()
  proxy.mode = 'swallow replies'
  const controller = new AbortController()
  const acquired = locks.acquire(resource, { signal: controller.signal })
  await once(proxy, 'reply')
  proxy.halfOpen()
  proxy.mode = 'pass'
  assert.equal(await isFree(resource), false)

  controller.abort(REASON)

  assert.equal(await failure(acquired, 50), REASON)
  await eventually(() => isFree(resource), 'released')
})

test('an abort while the calls of a rejected batch are retried leaves no key behind', async (t) => {
  const server = await startRedis(t, { users: { ada: 'on >secret ~lock:* &* +@all' } })
  const proxy = await startProxy(t, server)
  const source = { host: proxy.host, port: proxy.port, username: 'ada', password: 'secret' }
  const locks = distLock(source)
  const forbidden = distLock(source, { keyPrefix: 'other:' })
  await locks.getAcquiredLock('before')
  let pass
  proxy.delay.reply = new Promise((resolve) => (pass = resolve))
  const controller = new AbortController()
  const acquired = locks.acquire('a', { signal: controller.signal })
  const refused = failure(forbidden.acquire('b'), 1000)
  await once(proxy, 'reply')

  controller.abort(REASON)

  assert.equal(await failure(acquired, 50), REASON)
  pass()
  assert.equal((await refused).redisCode, 'NOPERM')
  const none = async () => (await server.command('EXISTS', 'lock:a')) === 0
  await eventually(none, 'released')
})

test('an abort in the tick of the call leaves no key behind', async () => {
  const locks = distLock(redis.url)
  const resource = newResource()
  const controller = new AbortController()

  const acquired = locks.acquire(resource, { signal: controller.signal })
  controller.abort(REASON)

  assert.equal(await failure(acquired, 500), REASON)
  await eventually(() => isFree(resource), 'released')
})

test('an abort from the callback of another call leaves no key behind', async () => {
  const locks = distLock(redis.url)
  const [first, second] = [newResource(), newResource()]
  await locks.getAcquiredLock('before')
  const controller = new AbortController()

  // Both are granted in one reply, so the second is still undelivered during the first callback.
  const error = await new Promise((resolve) => {
    locks.acquire(first, () => controller.abort(REASON))
    locks.acquire(second, { signal: controller.signal }, (error) => resolve(error))
  })

  assert.equal(error, REASON)
  await eventually(() => isFree(second), 'released')
})

test('a lock granted to an aborted call is available to the next acquire', async () => {
  const locks = distLock(redis.url)
  await locks.getAcquiredLock('before')
  for (const resource of [newResource(), [newResource(), newResource()]]) {
    const controller = new AbortController()

    // Granted in one reply.
    const next = new Promise((resolve) => {
      locks.acquire(newResource(), () => {
        controller.abort(REASON)
        resolve(locks.acquire(resource, { timeout: 0 }))
      })
    })
    const aborted = locks.acquire(resource, { signal: controller.signal })

    await assert.rejects(aborted, REASON)
    assert.notEqual(await next, false, `${resource}`)
  }
})

test('calls complete normally after an abort from the callback of another call', async () => {
  const locks = distLock(redis.url)
  await locks.getAcquiredLock('before')
  const controller = new AbortController()
  await new Promise((resolve) => {
    locks.acquire(newResource(), () => controller.abort(REASON))
    locks.acquire(newResource(), { signal: controller.signal }, resolve)
  })

  for (let at = 0; at < 10; at++) {
    const lock = await locks.acquire(newResource(), { timeout: 10000 })
    assert.ok(lock?.id, `call ${at} returned ${lock}`)
  }
})

test('aborts at any moment leave no key behind and no call pending', async () => {
  const locks = distLock(redis.url)
  const prefix = newResource()
  const outcomes = []
  for (let round = 0; round < 300; round++) {
    const controller = new AbortController()
    const resource = `${prefix}-${round}`
    outcomes.push(
      locks.acquire(resource, { signal: controller.signal }).then(
        (lock) => lock.release(),
        (error) => assert.equal(error, REASON),
      ),
    )
    // Aborts before sending, during the request, during the reply, in the completion queue, or
    // after delivery.
    for (let turns = round % 6; turns > 0; turns--) await new Promise(setImmediate)
    controller.abort(REASON)
  }

  await Promise.all(outcomes)

  const none = async () => (await redis.command('KEYS', `lock:${prefix}-*`)).length === 0
  await eventually(none, 'released')
})

test('an abort ends an acquire at once when Redis cannot be reached', async () => {
  const locks = distLock(`redis://127.0.0.1:${await freePort()}`)

  const error = await failure(locks.acquire('a', { signal: AbortSignal.timeout(200) }), 200)

  assert.equal(error.name, 'TimeoutError')
})

test('an abort ends an acquire at once when Redis hangs', async (t) => {
  const { proxy, locks } = await setUp(t)
  proxy.mode = 'blackhole'

  const error = await failure(locks.acquire('a', { signal: AbortSignal.timeout(200) }), 200)

  assert.equal(error.name, 'TimeoutError')
})

test('an abort of one waiter leaves the others waiting, in their order', async () => {
  const locks = distLock(redis.url, { retryDelay: 20 })
  const resource = newResource()
  const held = await locks.acquire(resource)
  const controllers = Array.from({ length: 3 }, () => new AbortController())
  const order = []
  const waiting = controllers.map(({ signal }, at) =>
    locks.acquire(resource, { signal }).then((lock) => {
      order.push(at)
      return lock.release()
    }),
  )
  const aborted = failure(waiting[1], 500)

  controllers[1].abort(REASON)
  await aborted
  await held.release()
  await Promise.all([waiting[0], waiting[2]])

  assert.deepEqual(order, [0, 2])
})

test('an abort after the acquire has completed has no effect', async () => {
  const locks = distLock(redis.url)
  const controller = new AbortController()
  const resource = newResource()
  const lock = await locks.acquire(resource, { signal: controller.signal })

  controller.abort(REASON)
  await locks.getAcquiredLock('a round trip later')

  assert.equal(await redis.command('HGET', `lock:${resource}`, 'id'), lock.id)
})

test('completed calls leave no listener on their signal', async () => {
  const locks = distLock(redis.url)
  const { signal } = new AbortController()
  setMaxListeners(0, signal)
  const busy = newResource()
  await locks.acquire(busy)

  await Promise.all([
    ...Array.from({ length: 100 }, () => locks.acquire(newResource(), { signal })),
    locks.acquire(busy, { signal, timeout: 1000 }),
    locks.acquire('', { signal }).catch(() => {}),
    distLock(`${redis.url}/99`)
      .acquire('a', { signal })
      .catch(() => {}),
  ])

  assert.equal(getEventListeners(signal, 'abort').length, 0)
})
