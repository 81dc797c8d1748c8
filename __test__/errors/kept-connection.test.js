'use strict'

// A working connection stays in use while no new one can open, unless its server is known to be an old primary.
//
// Not tested: the idle connection is used again only when the attempt to replace it has failed. That takes
// 2.5 seconds if the name server or the network is silent, and two minutes if a proxy accepts the connection
// but never replies.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const { describe, test } = require('node:test')
const distLock = require('../../index.js')
const { runChild } = require('../support/child.js')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { freePort, startRedis } = require('../support/redis.js')
const { startSentinels } = require('../support/sentinels.js')
const { shiftedClock, skip } = require('../support/shifted-clock.js')

const login = { username: 'locks', password: 'earlier' }
const users = { default: 'on nopass ~* &* +@all', locks: 'on >earlier ~* &* +@all' }

const changePassword = (redis) => redis.command('ACL', 'SETUSER', 'locks', 'resetpass', '>later')

async function callOnRequest({ distLock, send, waitFor, settings, options }) {
  const locks = distLock(settings, { ttl: 600_000, ...options })
  const lock = await locks.acquire('first')
  send('held')
  for (const [name, call] of Object.entries({
    release: () => lock.release(),
    acquire: async () => (await locks.acquire('second')).state,
  })) {
    await waitFor(name)
    send(name, await call().catch((error) => error.redisCode ?? error.code))
  }
}

/**
 * Starts a process that holds the lock `first`. Its `call('release')` releases that lock after 205 idle
 * seconds, and `call('acquire')` then acquires `second`. Both resolve with the result or the error's code.
 */
async function startIdleHolder(t, settings, options) {
  const { node, trigger } = shiftedClock(t, 'CLOCK_BOOTTIME', 205)
  const child = runChild(t, { settings, options }, callOnRequest, [], node)
  await child.waitFor('held')
  const call = async (name) => {
    fs.writeFileSync(trigger, '')
    child.send(name)
    return (await child.waitFor(name))[1]
  }
  return { call }
}

describe('an idle connection', { skip }, () => {
  for (const [cause, disturb] of Object.entries({
    'the password has changed': changePassword,
    'maxclients is reached': (redis) => redis.command('CONFIG', 'SET', 'maxclients', 1),
    'a proxy refuses new connections': (_, proxy) => proxy.refuse(),
  })) {
    test(`stays in use if ${cause}`, async (t) => {
      const redis = await startRedis(t, { users })
      const proxy = await startProxy(t, redis)
      const holder = await startIdleHolder(t, { host: proxy.host, port: proxy.port, ...login })
      await disturb(redis, proxy)

      assert.equal(await holder.call('release'), true)
      assert.equal(await holder.call('acquire'), 'held')

      assert.deepEqual(await redis.lockKeys(), ['lock:second'])
    })
  }

  async function startWithSentinel(t, sentinelRule, options) {
    const sentinel = { args: ['--sentinel', '--user', 'default', 'on', 'nopass', ...sentinelRule] }
    const group = await startSentinels(t, {
      sentinels: 1,
      downAfter: 30_000,
      server: { users },
      sentinel,
    })
    const settings = { sentinels: group.addresses, name: group.name, ...login }
    const holder = await startIdleHolder(t, settings, options)
    return { group, holder, oldPrimary: group.servers[0], newPrimary: group.servers[1] }
  }

  test('that was kept ends with a Sentinel failover', async (t) => {
    const { group, holder, oldPrimary, newPrimary } = await startWithSentinel(t, ['&*', '+@all'])
    await changePassword(oldPrimary)
    assert.equal(await holder.call('release'), true)

    await group.failover()

    assert.equal(await holder.call('acquire'), 'held')
    assert.equal(await newPrimary.command('EXISTS', 'lock:second'), 1)
  })

  test('is not kept if a sentinel reports another primary that refuses the login', async (t) => {
    // The process receives no announcement, and cannot verify the report.
    const { group, holder, oldPrimary, newPrimary } = await startWithSentinel(t, [
      '+@all',
      '-subscribe',
    ])
    await changePassword(newPrimary)
    await group.failover()

    assert.equal(await holder.call('release'), 'WRONGPASS')
    assert.equal(await holder.call('acquire'), 'WRONGPASS')

    assert.deepEqual(await oldPrimary.lockKeys(), ['lock:first'])
  })

  test('is not kept if its server has become a replica that accepts writes', async (t) => {
    const { holder, oldPrimary } = await startWithSentinel(t, ['&*', '+@all'], {
      connectTimeout: 3000,
    })
    await oldPrimary.command('CONFIG', 'SET', 'replica-read-only', 'no')
    // Unlike a Sentinel failover, this closes no connection, and the sentinel still reports that server.
    await oldPrimary.command('REPLICAOF', '127.0.0.1', await freePort())

    assert.equal(await holder.call('release'), 'ERR_LOCK_UNREACHABLE')

    assert.deepEqual(await oldPrimary.lockKeys(), ['lock:first'])
  })
})

test('a slow connection stays in use if the login of its probe is refused', async (t) => {
  const redis = await startRedis(t, { users })
  const locks = distLock(
    { host: redis.host, port: redis.port, ...login },
    { commandTimeout: 60_000 },
  )
  const lock = await locks.acquire('job', { autoExtend: true })
  // Otherwise the refused logins could be those of the subscription.
  await eventually(async () => (await redis.command('PUBSUB', 'CHANNELS')).length, 'it subscribed')
  await changePassword(redis)
  const refusedLogins = async () => (await redis.command('ACL', 'LOG'))[0]?.[1]
  await redis.command('CLIENT', 'PAUSE', 60_000, 'WRITE')

  const unpause = async () => {
    // The second login follows the result of the first probe.
    await eventually(async () => (await refusedLogins()) >= 2, 'two logins were refused')
    await redis.command('CLIENT', 'UNPAUSE')
  }
  const [isExtended] = await Promise.all([lock.extend(30_000), unpause()])

  assert.equal(isExtended, true)
  assert.equal(await lock.release(), true)
})
