'use strict'

// One lock, used by processes that may publish and by processes whose ACL user may not.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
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
