'use strict'

// A grant waits for the code after the release that caused it. Whatever that code does, the grant
// must be delivered while it is valid, or be rolled back.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { promisify } = require('node:util')
const Redis = require('ioredis-5')
const { runChild } = require('../support/child.js')
const { buildLoopRunner } = require('../support/event-loop.js')
const {
  countEarlyHolders,
  countHandoffsPerTurn,
  countLossesAtExit,
} = require('../support/handoffs.js')
const { block, never } = require('../support/holders.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { queued, range, separateManager } = require('../support/queue.js')
const { sharedRedis } = require('../support/redis.js')

const LIMIT = { timeout: 60_000 }
const redis = sharedRedis()

test('synchronous work after a release does not start the waiter with an expired lock', async (t) => {
  const locks = managerFor(t, redis.url)
  const first = await locks.acquire('blocked')
  const state = locks.acquire('blocked', { ttl: 1000 }).then((lock) => lock.state)
  await queued(redis, 1, 'blocked')

  await first.release()
  block(1200)

  assert.equal(await state, 'held')
})

const CANCELLATIONS = {
  'an abort': ({ controller }) => controller.abort(),
  close: ({ locks }) => locks.close(),
  'close with release': ({ locks }) => locks.close({ release: true }),
  'close with drain': ({ locks }) => locks.close({ drain: true }),
  quit: ({ client }) => client.quit(),
}
for (const [how, cancel] of Object.entries(CANCELLATIONS)) {
  for (const method of ['acquire', 'request']) {
    test(`${how} after a release cancels the waiting ${method}, and the next is served`, async (t) => {
      const [name, controller] = [`${how} ${method}`, new AbortController()]
      const client = new Redis(redis.url)
      t.after(() => client.disconnect())
      const locks = managerFor(t, client, { ttl: 600_000 })
      const first = await locks.acquire(name)
      const work = method === 'request' ? never : undefined
      const cancelled = assert.rejects(
        locks[method](name, { signal: controller.signal }, work),
        (error) => error.name === 'AbortError' || error.code === 'ERR_LOCK_CLOSED',
      )
      await queued(redis, 1, name)
      const behind = separateManager(redis).acquire(name, { timeout: 20_000 })
      await queued(redis, 2, name)

      await first.release()
      await Promise.all([cancel({ controller, locks, client }), cancelled])

      assert.equal((await behind).state, 'held')
    })
  }
}

test('a nested event loop after a release receives the handoff, and sends its calls', async (t) => {
  const runner = buildLoopRunner(t)
  if (!runner) return t.skip('there is no C compiler')
  const main = async ({ distLock, send, runner }) => {
    const [locks, runLoop] = [distLock('memory:'), require(runner)]
    const got = new Set()
    const acquire = (name) => locks.acquire(name, () => got.add(name))
    const waitFor = (name) => {
      acquire(`after ${name}`)
      while (!got.has(name) || !got.has(`after ${name}`)) {
        process._tickCallback()
        runLoop()
      }
      send(name)
    }
    const releases = {
      'in the callback': (lock, name) =>
        new Promise((resolve) => lock.release(() => resolve(waitFor(name)))),
      awaited: (lock, name) => lock.release().then(() => waitFor(name)),
      unawaited: (lock, name) => Promise.all([lock.release(), waitFor(name)]),
    }
    for (const [name, release] of Object.entries(releases)) {
      const first = await locks.acquire(name)
      acquire(name)
      await locks.getAcquiredLock(name)
      await release(first, name)
    }
  }

  const { messages, code } = await runChild(t, { runner }, main)

  assert.deepEqual([messages.flat(), code], [['in the callback', 'awaited', 'unawaited'], 0])
})

for (const how of ['exit', 'throw', 'terminate']) {
  test(`a worker that ends by ${how} after a release leaves no lock`, async (t) => {
    const main = async ({ send, thread, waitFor, url, how }) => {
      const worker = thread({ url, how }, async ({ distLock, send, until, url, how }) => {
        const locks = distLock(url, { ttl: 600_000 })
        const first = await locks.acquire(how)
        locks.acquire(how, () => {})
        await until(async () => (await locks.query({ name: how })).pending.length === 1)
        await first.release()
        if (how === 'exit') process.exit()
        if (how === 'throw') {
          return process.nextTick(() => {
            throw new Error('on purpose')
          })
        }
        send('released')
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)
      })
      worker.on('error', () => {}).on('message', () => worker.terminate())
      await worker.ended
      send('ended')
      await waitFor('the end of the test')
    }

    await runChild(t, { url: redis.url, how }, main).waitFor('ended')

    await eventually(async () => (await redis.command('EXISTS', `lock:${how}`)) === 0, 'no lock')
  })
}

test('readers behind a writer are granted in call order, beyond one batch', LIMIT, async (t) => {
  const locks = managerFor(t, redis.url)
  const writer = await locks.acquire('page')
  const read = () => locks.request('page', { mode: 'shared' }, (lock) => lock.fencingToken)
  const readers = range(300).map(read)
  await queued(redis, 300, 'page')

  const [, ...tokens] = await Promise.all([writer.release(), ...readers])

  // Overlapping holders may start in another order, because grants arrive on two connections.
  const ascending = [...new Set(tokens)].sort((a, b) => a - b)
  assert.deepEqual(tokens, ascending)
})

test('no result shows a holder of this thread that has not started', async (t) => {
  const [locks, events] = [managerFor(t, 'memory:handoffs'), []]
  const first = await locks.acquire('a')

  first.release(() => events.push('released'))
  locks.acquire('a', 'second', () => events.push('granted'))
  events.push((await promisify(locks.getAcquiredLock)('a')).owner)

  assert.deepEqual(events, ['released', 'granted', 'second'])
})

test('an acquire that does not wait keeps its position in a handoff', async (t) => {
  const locks = managerFor(t, redis.url)
  const first = await locks.acquire('in order')
  const second = locks.acquire('in order').then((lock) => lock.release())
  await queued(redis, 1, 'in order')
  // The handoff then completes in the same turn as the release.
  process.nextTick(() => process.nextTick(block, 700))

  await first.release()
  const [again] = await Promise.all([locks.acquire('in order', { maxRetries: 0 }), second])

  assert.equal(again, false)
})

/** What replaces `setImmediate` before the package is loaded. */
const IMMEDIATES = { native: 'own', wrapped: '(...args) => own(...args)', fake: '() => {}' }

for (const [kind, replacement] of Object.entries(IMMEDIATES)) {
  async function run(t, main) {
    const setUp = `const own = setImmediate; require('node:timers').setImmediate = ${replacement}`
    const program = `(() => { ${setUp}; return ${main} })()`
    const { messages, errors } = await runChild(t, { url: redis.url }, program)
    assert.equal(messages.length, 1, errors)
    return messages[0][0]
  }

  test(`continuous handoffs keep their order and let a timer fire, with a ${kind} setImmediate`, async (t) => {
    assert.equal(await run(t, countEarlyHolders), 0)
  })

  test(`losses beyond one batch are reported before the process exits, with a ${kind} setImmediate`, async (t) => {
    assert.equal(await run(t, countLossesAtExit), 300)
  })

  if (kind === 'fake') continue
  test(`a backlog of handoffs yields and then continues, with a ${kind} setImmediate`, async (t) => {
    const most = await run(t, countHandoffsPerTurn)

    assert.ok(most > 1 && most <= 128, `${most} handoffs in one turn`)
  })
}
