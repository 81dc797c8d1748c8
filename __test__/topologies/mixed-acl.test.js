'use strict'

// One lock, used by processes that may publish and by processes whose ACL user may not.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { eventually } = require('../support/outcome.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis({ users: { restricted: 'on >secret ~* resetchannels +@all' } })

const queueing = () => distLock(redis.url, { retryDelay: 10 })
const polling = () =>
  distLock({ host: redis.host, port: redis.port, username: 'restricted', password: 'secret' })

test('steal is rejected if the holder cannot be notified, and changes nothing', async () => {
  const lock = await queueing().acquire('steal')

  await assert.rejects(
    polling().request('steal', { steal: true }, () => {}),
    { code: 'ERR_LOCK_UNSUPPORTED', message: /NOPERM/ },
  )

  assert.equal(await lock.release(), true)
})

test('forceRelease works without permission to publish', async () => {
  const lock = await queueing().acquire('force')

  assert.equal(await polling().forceRelease('force'), true)

  assert.equal(await lock.release(), false)
})

/** Each of these holds the lock `name` while `work` runs. */
const HOLDERS = {
  'an exclusive lock': (name, work) => polling().request(name, work),
  'a shared lock': (name, work) => polling().request(name, { mode: 'shared' }, work),
  'a multi-lock': async (name, work) => {
    const lock = await polling().acquire([name, `${name} 2`])
    await work()
    await lock.release()
  },
  'a shared lock that another process opened': async (name, work) => {
    const first = await queueing().acquire(name, { mode: 'shared' })
    await polling().request(name, { mode: 'shared' }, () => first.release().then(work))
  },
}

for (const [name, hold] of Object.entries(HOLDERS)) {
  test(`a waiter polls while a process that cannot publish holds ${name}`, async () => {
    const locks = queueing()
    const isQueued = async () => (await locks.query()).pending.length === 1
    const delays = []
    for (let round = 0; round < 3; round++) {
      let waiting
      await hold(name, async () => {
        waiting = locks.acquire(name)
        await eventually(isQueued, 'the waiter is queued')
      })
      const released = performance.now()
      const lock = await waiting
      delays.push(performance.now() - released)
      await lock.release()
    }

    // Without polling, the waiter finds the grant at its next heartbeat, after a second.
    assert.ok(delays.sort((a, b) => a - b)[1] < 400, `handoffs took ${delays} ms`)
  })
}
