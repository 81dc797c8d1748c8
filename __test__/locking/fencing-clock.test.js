'use strict'

// A Redis that has kept its data, and whose clock has begun anew: its time has fewer digits than the last token.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { startOddRedis } = require('../support/patched-redis.js')
const { startRedis } = require('../support/redis.js')
const { queued } = require('../support/queue.js')

const IN_2000 = `return command == 'TIME' and { '946684800', '0' } or call(command, ...)`

test('tokens grow, of a lock that is free and of one that is handed on', async (t) => {
  const redis = await startRedis(t)
  const { url } = await startOddRedis(t, redis, IN_2000)
  const locks = distLock(url)
  const before = await distLock(redis.url).acquire('before')

  const free = await locks.acquire('a')
  const waiting = locks.acquire('a')
  await queued(redis, 1)
  await free.release()

  assert.ok(free.fencingToken > before.fencingToken)
  assert.ok((await waiting).fencingToken > free.fencingToken)
})
