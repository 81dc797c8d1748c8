'use strict'

// The ACL rules in docs/connections.md ("ACL") are sufficient and minimal.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const path = require('node:path')
const { describe, test } = require('node:test')
const distLock = require('../..')
const { eventually } = require('../support/outcome.js')
const { sharedRedis, startRedis } = require('../support/redis.js')
const { entriesOf } = require('../support/sources.js')

const root = path.join(__dirname, '../..')
const read = (file) => fs.readFileSync(path.join(root, file), 'utf8')

/** The rules of each documented ACL line, in page order. */
const [QUEUE_RULES, POLLING_RULES] = [
  ...read('docs/connections.md').matchAll(/```acl\nACL SETUSER locks (.*)\n```/g),
].map(([, rules]) => rules.split(' '))

/** The queue-mode rules, with all permissions in one selector. */
const SELECTOR_RULES = [
  ...QUEUE_RULES.filter((rule) => !/^[~&+]/.test(rule)),
  `(${QUEUE_RULES.filter((rule) => /^[~&+]/.test(rule)).join(' ')})`,
]

const commandsOf = (rules) =>
  rules.filter((rule) => rule.startsWith('+')).map((rule) => rule.slice(1))

const redis = sharedRedis()

let count = 0

/** Creates a manager for a new user that has `rules`, except for those in `without`. */
async function managerWithRules(rules, ...without) {
  const username = `user${++count}`
  const left = rules.filter((rule) => !without.includes(rule))
  // A selector is one argument.
  const args = left.join(' ').match(/\(.*\)|\S+/g)
  await redis.command('ACL', 'SETUSER', username, ...args)
  const settings = { host: redis.host, port: redis.port, username, password: 'password' }
  return distLock(settings, { retryDelay: 5 })
}

/** Writes a lock in version 2's format. */
const lockOfVersion2 = async (resource) => {
  await redis.command('HMSET', `lock:${resource}`, 'id', 'theirs', 'owner', '')
  await redis.command('PEXPIRE', `lock:${resource}`, 30)
}

/** Exercises a manager without contention, with local contention, and against another process. */
async function assertLocks(locks) {
  const resource = `acl:${++count}`
  // A separate connection, which Redis cannot distinguish from another process.
  const others = distLock(`unix://${redis.path}`, { retryDelay: 5 })

  const lock = await locks.acquire(resource, { owner: 'me' })
  assert.equal((await locks.getAcquiredLock(resource)).owner, 'me')
  assert.equal(await lock.extend(60000), true)
  assert.equal(await locks.acquire(resource, { maxRetries: 1 }), false)
  const waiting = [locks, others, locks, others].map((from) => from.acquire(resource))
  assert.equal(await lock.extend(59000), true)
  assert.equal(await lock.release(), true)
  const released = waiting.map(async (waiter) => (await waiter).release())
  assert.deepEqual(await Promise.all(released), [true, true, true, true])

  await lockOfVersion2(resource)
  assert.equal(await (await locks.acquire(resource)).release(), true)
  assert.equal(await locks.getAcquiredLock(resource), null)
}

/** Calls each method and returns `[method, error]` for those that fail. */
async function failures(locks) {
  const resource = `acl:${++count}`
  const calls = {
    acquire: () => locks.acquire(resource, { ttl: 60000 }),
    getAcquiredLock: () => locks.getAcquiredLock(resource),
    extendLock: () => locks.extendLock(resource, 'theirs', 1000),
    releaseLock: () => locks.releaseLock(resource, 'theirs'),
  }
  const errors = {}
  errors.acquire = await calls.acquire().then(
    () => undefined,
    (error) => error,
  )
  assert.notEqual(await redis.command('PTTL', `lock:${resource}`), -1, 'a lock without a TTL')
  for (const method of ['getAcquiredLock', 'extendLock', 'releaseLock']) {
    await redis.command('HMSET', `lock:${resource}`, 'id', 'theirs')
    await redis.command('PEXPIRE', `lock:${resource}`, 60000)
    errors[method] = await calls[method]().then(
      () => undefined,
      (error) => error,
    )
  }
  return Object.entries(errors).filter(([, error]) => error)
}

function assertRefusal(error) {
  assert.equal(error.redisCode, 'NOPERM')
}

function assertRefused([method, error]) {
  assert.equal(error.code, 'ERR_LOCK_REDIS', `${method}: ${error.stack}`)
  assert.equal(error.redisCode, 'NOPERM')
  assert.match(error.message, /permission|can't run this command/)
}

test('the page contains both ACL lines', () => {
  assert.ok(QUEUE_RULES.length > 20 && POLLING_RULES.length > 10)
})

test('the queue-mode rules allow every feature', async () => {
  const locks = await managerWithRules(QUEUE_RULES)

  assert.deepEqual(await locks.info(), { mode: 'queue' })
  await assertLocks(locks)
  assert.ok((await locks.acquire('token')).fencingToken > 0)
})

test('a user that loses PUBLISH does not block other waiters', async () => {
  const locks = await managerWithRules(QUEUE_RULES)
  const user = `user${count}`
  const others = distLock(`unix://${redis.path}`)
  await others.acquire('unpublished')
  const first = locks.acquire('unpublished')
  await eventually(async () => (await others.query()).pending.length === 1, 'the waiter is queued')

  await redis.command('ACL', 'SETUSER', user, '-publish')
  await redis.command('DEL', 'lock:unpublished')
  // This call would have to notify the first waiter.
  await locks.acquire('unpublished', { timeout: 500 }).catch(assertRefusal)
  await (await first).release()

  assert.ok(await others.acquire('unpublished', { timeout: 5000 }))
})

test('query() needs +scan in addition to the queue-mode rules', async () => {
  await assert.rejects((await managerWithRules(QUEUE_RULES)).query(), /NOPERM.*scan/)

  const locks = await managerWithRules([...QUEUE_RULES, '+scan'])
  const { resource } = await locks.acquire('to find')
  const { held } = await locks.query()
  assert.ok(held.some(({ name }) => name === resource))
})

test('the polling-mode rules allow locking and waiting', async () => {
  const locks = await managerWithRules(POLLING_RULES)

  assert.equal((await locks.info()).mode, 'classic')
  await assertLocks(locks)
})

test("with the polling-mode rules, extending or releasing someone else's shared lock returns false", async () => {
  const locks = await managerWithRules(POLLING_RULES)
  await distLock(redis.url).acquire('shared by others', { mode: 'shared' })

  assert.equal(await locks.extendLock('shared by others', 'former', 1000), false)
  assert.equal(await locks.releaseLock('shared by others', 'former'), false)
})

test('with the polling-mode rules, a write pause is not mistaken for a stuck connection', async () => {
  const locks = await managerWithRules(POLLING_RULES)
  await (await locks.acquire('paused')).release()

  await redis.command('CLIENT', 'PAUSE', 1200, 'WRITE')

  assert.equal(await locks.releaseLock('paused', 'nobody'), false)
})

test('permissions in a selector allow every feature', async (t) => {
  const [major] = (await redis.command('INFO', 'server')).match(/(?<=redis_version:)\d+/)
  if (Number(major) < 7) return t.skip('this Redis has no selectors')
  const locks = await managerWithRules(SELECTOR_RULES)

  assert.deepEqual(await locks.info(), { mode: 'queue' })
  await assertLocks(locks)
})

describe('the queue-mode rules', () => {
  for (const command of commandsOf(QUEUE_RULES)) {
    test(`${command === 'evalsha' ? 'work without' : 'need'} ${command}`, async () => {
      const locks = await managerWithRules(QUEUE_RULES, `+${command}`)
      if (command === 'evalsha') {
        assert.deepEqual(await locks.info(), { mode: 'queue' })
        return assertLocks(locks)
      }

      const { mode, reason } = await locks.info()
      assert.equal(mode, 'classic')
      assert.match(reason, new RegExp(`^NOPERM .*\\b${command}\\b`, 'i'))
      // Without Pub/Sub, the scripts still work and waiters poll.
      if (command === 'subscribe' || command === 'publish') return assertLocks(locks)
      const refused = await failures(locks)
      assert.notEqual(refused.length, 0)
      refused.forEach(assertRefused)
    })
  }

  test('fall back to polling mode without the dist-lock:* keys', async () => {
    const locks = await managerWithRules([...QUEUE_RULES, '+hmset', '+hget'], '~dist-lock:*')

    const { mode, reason } = await locks.info()
    assert.equal(mode, 'classic')
    assert.match(reason, /^NOPERM .*key/)
    await assertLocks(locks)
  })

  test('fall back to polling mode without the dist-lock:* channels', async () => {
    const locks = await managerWithRules([...QUEUE_RULES, '+hmset', '+hget'], '&dist-lock:*')

    const { mode, reason } = await locks.info()
    assert.equal(mode, 'classic')
    assert.match(reason, /channel/)
    await assertLocks(locks)
  })

  test('fail every call without the lock keys', async () => {
    const refused = await failures(await managerWithRules(QUEUE_RULES, '~lock:*'))

    assert.equal(refused.length, 4)
    for (const [method, { redisCode }] of refused) assert.equal(redisCode, 'NOPERM', method)
  })
})

describe('the polling-mode rules', () => {
  for (const command of commandsOf(POLLING_RULES)) {
    test(`${command === 'evalsha' ? 'work without' : 'need'} ${command}`, async () => {
      const locks = await managerWithRules(POLLING_RULES, `+${command}`)
      if (command === 'evalsha') return assertLocks(locks)
      // If the script is already cached, EVAL is never sent.
      if (command === 'eval') await redis.command('SCRIPT', 'FLUSH')

      const refused = await failures(locks)

      assert.notEqual(refused.length, 0)
      refused.forEach(assertRefused)
    })
  }
})

test('a user with both rule sets falls back to polling mode if any queue permission is missing', async () => {
  const both = [...new Set([...QUEUE_RULES, ...POLLING_RULES])]
  for (const command of commandsOf(QUEUE_RULES).filter(
    (name) => !commandsOf(POLLING_RULES).includes(name),
  )) {
    const locks = await managerWithRules(both, `+${command}`)

    assert.equal((await locks.info()).mode, 'classic', command)
    await assertLocks(locks)
  }
})

test('a missing permission is detected even while the server rejects all writes', async (t) => {
  t.after(() => redis.command('CONFIG', 'SET', 'min-replicas-to-write', 0))
  await redis.command('CONFIG', 'SET', 'min-replicas-to-write', 1)
  const locks = await managerWithRules([...QUEUE_RULES, '+hmset'], '+zadd')

  assert.match((await locks.info()).reason, /\bZADD\b/)
})

test('changed permissions take effect after a reconnect', async () => {
  const locks = await managerWithRules(QUEUE_RULES)
  const username = `user${count}`
  assert.equal((await locks.info()).mode, 'queue')

  await redis.command('ACL', 'SETUSER', username, '-publish', '+hmset', '+hget')
  await redis.command('CLIENT', 'KILL', 'USER', username)

  const isClassic = async () => (await locks.info()).mode === 'classic'
  await eventually(isClassic, 'polling mode')
  await assertLocks(locks)
})

describe('the scripts', () => {
  const sources = (dir) =>
    entriesOf(path.join(root, dir))
      .filter((file) => file.isFile())
      .map(({ name }) => path.join(dir, name))
  const run = (files) =>
    [
      ...new Set(
        files.flatMap((file) =>
          [...read(file).matchAll(/\b(?:p?call|try)\('(\w+)'/g)].map(([, name]) =>
            name.toLowerCase(),
          ),
        ),
      ),
    ].sort()
  const probe = path.join('src/backend/redis/lua', 'probe.lua')
  // If the user may not read the server's run id, the handshake falls back to another command.
  const handshake = [probe, path.join('src/backend/redis/lua', 'server_id.lua')]
  const queue = [
    ...sources('src/backend/redis/lua'),
    ...sources('src/backend/redis/lua/queue'),
  ].filter((file) => !handshake.includes(file))
  const direct = (names) => names.filter((name) => !['eval', 'evalsha', 'subscribe'].includes(name))

  test('run exactly the commands in the documented rules', () => {
    assert.deepEqual(run(queue), direct(commandsOf(QUEUE_RULES)).sort())
    assert.deepEqual(
      run(sources('src/backend/redis/lua/classic')),
      direct(commandsOf(POLLING_RULES)).sort(),
    )
  })

  test('run only commands that the handshake probes', () => {
    assert.deepEqual(run([probe]), run(queue))
  })
})

test('a holder resubscribes after its authentication failed temporarily', async (t) => {
  const server = await startRedis(t, { users: { app: 'on >pw ~* &* +@all' } })
  const locks = distLock(server.url.replace('://', '://app:pw@'))
  const isSubscribed = async () => (await server.command('PUBSUB', 'CHANNELS')).length > 0
  const isRefused = async () => (await server.command('ACL', 'LOG')).length > 0

  await locks.request('leader', async () => {
    await server.command('ACL', 'SETUSER', 'app', 'off')
    await server.command('CLIENT', 'KILL', 'USER', 'app')
    await eventually(isRefused, 'Redis logs the ACL denial')
    await server.command('ACL', 'SETUSER', 'app', 'on')

    await eventually(isSubscribed, 'it has subscribed again')
  })
})

test('a quorum reports `remaining` as 0 if one node does not return the TTL', async (t) => {
  const users = { old: 'on >pw ~lock:* +@all' }
  const [one, other] = await Promise.all([startRedis(t), startRedis(t, { users })])
  const locks = distLock([one.url, other.url.replace('://', '://old:pw@')])
  await locks.acquire('a')

  assert.equal((await locks.getAcquiredLock('a')).remaining, 0)
})
