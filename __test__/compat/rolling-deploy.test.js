'use strict'

// Rolling deploys: old and new processes on one lock.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { eventually } = require('../support/outcome.js')
const { runProgram } = require('../support/program.js')
const { sharedRedis } = require('../support/redis.js')

/**
 * How often the lock must pass from one version to the other. Turns alone prove nothing, because version 2
 * can take any number of them before version 3 first gets the lock.
 */
const ALTERNATIONS = 20

const OLD = ['version 2', 'version 2', 'version 2', 'version 2']
const NEW = ['version 3', 'version 3', 'version 3', 'version 3']

const redis = sharedRedis()

test('four old and four new processes exclude each other, and the versions take turns', async (t) => {
  const shares = await contend(t, [...OLD, ...NEW])

  const sum = (version) => {
    const ofVersion = shares.filter((share) => !version || share.version === version)
    return ofVersion.reduce((sum, { turns }) => sum + turns, 0)
  }
  const total = sum()
  const seen = shares.map(({ version, turns }) => `${version}: ${turns}`).join(', ')
  assert.equal(Number(await redis.command('GET', 'counter')), total, 'an update was lost')
  // Version 2 processes may starve one another, as they always could.
  for (const { version, turns } of shares.filter(({ version }) => version === 'version 3')) {
    assert.ok(turns >= sum(version) / NEW.length / 2, `a process of ${version} starves: ${seen}`)
  }
})

for (const [holder, other] of [
  ['version 2', 'version 3'],
  ['version 3', 'version 2'],
]) {
  test(`a ${other} process reads and releases a lock held by a ${holder} process`, async (t) => {
    await redis.command('FLUSHALL')
    const options = { kind: 'redis-3.1', port: redis.port }
    const holding = runProgram(t, { ...options, version: holder }, ({ locks, client, send }) => {
      locks.acquire('a', 'the holder', (error, lock) => {
        send('held', lock.id)
        client.blpop('released', 0, () => lock.release((...args) => client.quit(send(...args))))
      })
    })
    await holding.waitFor('held')

    const { messages } = await runProgram(t, { ...options, version: other }, (here) => {
      const { locks, client, send } = here
      locks.getAcquiredLock('a', (error, lock) => {
        send('found', lock.id, lock.owner)
        lock.release((error, released) => {
          send('released', released)
          client.rpush('released', 'a', () => client.quit())
        })
      })
    })

    const ended = await holding
    const [, id] = ended.messages[0]
    assert.deepEqual(messages, [
      ['found', id, 'the holder'],
      ['released', true],
    ])
    assert.deepEqual(ended.messages[1], [null, false])
  })

  test(`a ${other} process acquires a lock released by a ${holder} process`, async (t) => {
    await redis.command('FLUSHALL')
    const options = { kind: 'redis-3.1', port: redis.port }
    const holding = runProgram(t, { ...options, version: holder }, ({ locks, client, send }) => {
      locks.acquire('a', (error, lock) => {
        send('held')
        client.blpop('waiting', 0, () => lock.release((...args) => client.quit(send(...args))))
      })
    })
    await holding.waitFor('held')

    const { messages } = await runProgram(t, { ...options, version: other }, (here) => {
      const { locks, client, open, send } = here
      locks.acquire('a', (error, lock) => {
        send(lock.key, lock.acquiredOnAttempt > 1)
        client.quit()
      })
      // This reply follows that of the first attempt.
      locks.getAcquiredLock('a', () => {
        const another = open()
        another.rpush('waiting', 'b', () => another.quit())
      })
    })

    assert.deepEqual(messages, [['lock:a', true]])
    assert.deepEqual((await holding).messages[1], [null, true])
  })
}

/**
 * Runs processes that increment a shared counter under the lock, until the versions have alternated often
 * enough. Returns each one's number of turns.
 */
async function contend(t, versions) {
  await redis.command('FLUSHALL')
  const programs = versions.map((version) => {
    const options = { version, owner: version, kind: 'redis-3.1', port: redis.port }
    return runProgram(t, options, countUnderLock)
  })
  await Promise.all(programs.map((program) => program.waitFor('ready')))
  await redis.command('RPUSH', 'start', ...versions)
  const isEnough = async () => Number(await redis.command('GET', 'alternations')) >= ALTERNATIONS
  await eventually(isEnough, `the versions alternate ${ALTERNATIONS} times`, 50_000)
  await redis.command('SET', 'stop', 'now')

  const outcomes = await Promise.all(programs)
  return outcomes.map(({ messages, errors }, index) => {
    assert.equal(errors, '')
    return { version: versions[index], turns: messages.find(([word]) => word === 'turns')[1] }
  })
}

/** Increments a counter in a tight loop with a read and a write, which is safe only under the lock. */
function countUnderLock({ locks, client, owner, send }) {
  let turns = 0
  send('ready')
  client.blpop('start', 0, next)

  function next(error) {
    if (error) throw error
    locks.acquire('counter', (error, lock) => {
      if (error) throw error
      client.mget('counter', 'last-owner', 'stop', (error, [count, lastOwner, stop]) => {
        if (error) throw error
        if (stop) return finish(lock)
        if (lastOwner && lastOwner !== owner) client.incr('alternations')
        client.mset('counter', Number(count) + 1, 'last-owner', owner, (error) => {
          if (error) throw error
          turns += 1
          lock.release(next)
        })
      })
    })
  }

  function finish(lock) {
    lock.release(() => {
      send('turns', turns)
      client.quit()
    })
  }
}
