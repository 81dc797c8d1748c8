'use strict'

// Calls reach Redis in the order in which they were made, across batches, managers and reconnects.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { test } = require('node:test')
const { setTimeout: sleep, setImmediate: turn } = require('node:timers/promises')
const distLock = require('../../index.js')
const { startProxy } = require('../support/proxy.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()

test('an acquire never overtakes an earlier release, at any load', async () => {
  const [one, another] = [distLock(redis.url), distLock(redis.url)]
  const counts = [0, 1, 5, 8, 9, 40, 70, 150]
  let seed = 7
  const anyOf = (values) => values[(seed = (seed * 48271) % 2147483647) % values.length]
  const noise = () => {
    for (let left = anyOf(counts); left > 0; left--) one.getAcquiredLock(`noise-${left}`)
  }
  const pause = () => anyOf([() => {}, () => Promise.resolve(), turn, () => sleep(1)])()

  let lock = await one.acquire('order', { maxRetries: 0 })
  for (let round = 0; round < 400; round++) {
    noise()
    await pause()
    noise()
    const released = lock.release()
    noise()
    await pause()
    const acquired = anyOf([one, another]).acquire('order', { maxRetries: 0 })
    noise()

    lock = await acquired
    assert.ok(lock, `in round ${round} the acquire overtook the release`)
    assert.equal(await released, true)
  }
  await lock.release()
})

test('a large batch does not overtake a release in flight', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  const many = (name) =>
    Array.from({ length: 20 }, (_, at) => locks.acquire(at ? `${at}` : name, { maxRetries: 0 }))
  const [lock] = await Promise.all(many('overtaken'))
  await locks.getAcquiredLock('before')

  proxy.delay.request = 100
  const released = lock.release()
  await once(proxy, 'request')
  proxy.delay.request = 0
  const [acquired] = await Promise.all(many('overtaken'))

  assert.ok(acquired, 'the acquire overtook the release')
  assert.equal(await released, true)
})

for (const resources of ['between', ['between', 'beside']]) {
  const what = Array.isArray(resources) ? 'a multi-lock' : 'a lock'
  test(`a non-waiting acquire of ${what} runs after an earlier release, with a request between them`, async (t) => {
    const proxy = await startProxy(t, redis)
    const locks = distLock(proxy.url)
    const lock = await locks.acquire('between')
    let pass
    proxy.delay.request = new Promise((resolve) => (pass = resolve))
    locks.getAcquiredLock('in flight')
    await once(proxy, 'request')
    proxy.delay.request = 0

    const released = lock.release()
    const request = locks.request('another', () => {})
    const acquired = locks.acquire(resources, { timeout: 0 })
    await once(proxy, 'request')
    pass()
    await request

    const next = await acquired
    assert.ok(next, 'the acquire overtook the release')
    assert.equal(await released, true)
    await next.release()
  })
}

test('a non-waiting acquire runs after a release that follows a request', async (t) => {
  const proxy = await startProxy(t, redis)
  const locks = distLock(proxy.url)
  const lock = await locks.acquire('other way')
  let pass
  let reply
  proxy.delay.reply = new Promise((resolve) => (reply = resolve))
  const read = locks.getAcquiredLock('in flight')
  await once(proxy, 'reply')
  proxy.delay.reply = 0
  proxy.delay.request = new Promise((resolve) => (pass = resolve))
  const request = locks.request('another', () => 'done')
  const released = lock.release()
  await once(proxy, 'request')
  proxy.delay.request = 0

  const acquired = locks.acquire('other way', { timeout: 0 })
  reply()
  await read
  pass()

  assert.ok(await acquired, 'the acquire overtook the release')
  assert.deepEqual(await Promise.all([released, request]), [true, 'done'])
})

test('an ifAvailable request does not overtake an earlier request while a release is in flight', async () => {
  // The first request on a connection waits for the Pub/Sub subscription.
  const locks = distLock(redis.url, { connectTimeout: 9002 })
  const lock = await locks.acquire('requested')

  const released = lock.release()
  const request = locks.request('requested', () => 'done')
  const isBusy = await locks.request('requested', { ifAvailable: true }, (lock) => lock === null)

  assert.equal(isBusy, true)
  assert.equal(await request, 'done')
  assert.equal(await released, true)
})

test('the first acquire of a tick gets the lock, for any number of calls', async () => {
  const [one, another] = [distLock(redis.url), distLock(redis.url)]
  for (const count of [2, 8, 9, 70, 200]) {
    const locks = await Promise.all(
      Array.from({ length: count }, (_, at) =>
        (at % 2 ? one : another).acquire('first', { maxRetries: 0 }),
      ),
    )

    assert.deepEqual(
      locks.map(Boolean),
      locks.map((_, at) => at === 0),
    )
    await locks[0].release()
  }
})

test('a request runs before a later acquire by another manager in the same tick', async () => {
  // The first request on a connection waits for the Pub/Sub subscription.
  const [one, another] = [1, 2].map(() => distLock(redis.url, { connectTimeout: 9001 }))
  const order = []

  one.getAcquiredLock('in flight')
  const request = one.request('in turn', () => void order.push('request'))
  const acquire = another.acquire('in turn').then((lock) => {
    order.push('acquire')
    return lock.release()
  })
  await Promise.all([request, acquire])

  assert.deepEqual(order, ['request', 'acquire'])
})

test('a release runs after an extend from the previous tick, alongside the first request', async () => {
  for (let round = 0; round < 10; round++) {
    const locks = distLock(redis.url, { connectTimeout: 9200 + round })
    const lock = await locks.acquire('behind')
    const others = [locks.getAcquiredLock('looked up'), locks.request('requested', () => {})]

    const extended = lock.extend(9000)
    await new Promise(process.nextTick)
    const released = lock.release()

    assert.deepEqual(await Promise.all([extended, released]), [true, true])
    await Promise.all(others)
  }
})

test('a call that is resent after SCRIPT FLUSH runs before later calls', async () => {
  const locks = distLock(redis.url)
  const lock = await locks.acquire('forgotten')
  await redis.command('SCRIPT', 'FLUSH')

  const released = lock.release()
  await turn()
  const again = locks.acquire('forgotten', { maxRetries: 0 })

  assert.equal(await released, true)
  assert.ok(await again)
})
