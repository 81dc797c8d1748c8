'use strict'

// The migration guide names every channel and key that an upgrade from version 2 adds to a shared
// Redis.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { read } = require('../support/pages.js')
const { runProgram } = require('../support/program.js')
const { queued } = require('../support/queue.js')
const { startRedis } = require('../support/redis.js')

/** Acquires a lock, and releases it when the test pushes to a list. */
function holdUntilPushed({ locks, client, send }) {
  locks.acquire('a', (error, lock) => {
    if (error) throw error
    send('held')
    client.blpop('release', 0, () => lock.release(() => client.quit()))
  })
  // This reply follows that of the first attempt.
  locks.getAcquiredLock('a', () => send('tried'))
}

/** Runs a holder and a waiter, and returns the channels that they use and the keys that they leave. */
async function tracesOf(t, version) {
  const redis = await startRedis(t)
  const channels = []
  const subscriber = await redis.connect()
  await subscriber.command('PSUBSCRIBE', '*')
  const isComplete = new Promise((resolve) => {
    subscriber.onPush = ([, , channel]) => (channel === 'end' ? resolve() : channels.push(channel))
  })
  const start = () =>
    runProgram(t, { version, kind: 'ioredis-5', port: redis.port }, holdUntilPushed)

  const holder = start()
  await holder.waitFor('held')
  const waiter = start()
  await (version === 'version 2' ? waiter.waitFor('tried') : queued(redis, 1))
  await redis.command('RPUSH', 'release', 'holder', 'waiter')
  for (const { code, errors } of await Promise.all([holder, waiter])) assert.equal(code, 0, errors)
  await redis.command('PUBLISH', 'end', '')
  await isComplete

  return { channels, keys: await redis.command('KEYS', '*') }
}

/** The names that match no code span in the guide's paragraph with `word`. A span may end in `*`. */
function undocumented(names, word) {
  const [, section] = read('docs/migration.md').split(/^## /m)
  const paragraph = section.split(/\n\n|\n\d\. /).find((text) => text.includes(word)) ?? ''
  const spans = paragraph.split('`').filter((_, index) => index % 2 === 1)
  const matches = (name, span) =>
    span.endsWith('*') ? name.startsWith(span.slice(0, -1)) : name === span
  return names.filter((name) => !spans.some((span) => matches(name, span)))
}

test('version 2 uses no channel and leaves no key', async (t) => {
  assert.deepEqual(await tracesOf(t, 'version 2'), { channels: [], keys: [] })
})

test('the guide names every channel that version 3 uses, and every key that it leaves', async (t) => {
  const { channels, keys } = await tracesOf(t, 'version 3')

  assert.ok(channels.length > 0 && keys.length > 0, 'the guide describes what no longer happens')
  assert.deepEqual(
    { channels: undocumented(channels, 'PSUBSCRIBE'), keys: undocumented(keys, 'leaves keys') },
    { channels: [], keys: [] },
  )
})
