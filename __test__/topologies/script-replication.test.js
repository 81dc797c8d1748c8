'use strict'

// Servers whose scripts may not write after a non-deterministic command such as TIME: Redis 5 to 6.2 with
// `lua-replicate-commands no`, and older versions. The queue is unavailable, but exclusive locks work.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const distLock = require('../..')
const { startGateway } = require('../support/gateway.js')
const { eventually } = require('../support/outcome.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

/** A prelude for each script that emulates such a server. */
const legacyPrelude = (hasEffects) => `
local new, varied, effects, wrote = redis, false, false, false
local redis = setmetatable({ set_repl = false, replicate_commands = false }, { __index = new })
if ${hasEffects} then
  redis.replicate_commands = function() effects = effects or not wrote; return effects end
  redis.set_repl = function(...) assert(effects, 'only after redis.replicate_commands()'); return new.set_repl(...) end
end
local writes = ' SET DEL HSET HMSET HDEL ZADD ZREM ZREMRANGEBYSCORE PEXPIRE '
for _, name in ipairs({ 'call', 'pcall' }) do
  rawset(redis, name, function(command, ...)
    if string.find(writes, ' ' .. command .. ' ', 1, true) then
      local refusal = { err = 'ERR Write commands not allowed after non deterministic commands.' }
      if varied and not effects then
        if name == 'call' then error(refusal) end
        return refusal
      end
      wrote = true
    end
    varied = varied or command == 'TIME' or command == 'PTTL'
    return new[name](command, ...)
  end)
end
`

const redis = sharedRedis()

for (const [version, hasEffects] of [
  ['Redis 5 to 6.2 with effects replication disabled', true],
  ['a server without effects replication', false],
]) {
  describe(version, () => {
    /** Creates a manager on such a server. The first acquire of `lost` loses its reply and its connection. */
    async function connect(t, { server = redis, lost, ...options } = {}) {
      let isLost = false
      const gateway = await startGateway(t, server, ([name, script, ...args]) => {
        if (name === 'EVALSHA') return 'NOSCRIPT No matching script.'
        if (name !== 'EVAL') return undefined
        const command = [name, legacyPrelude(hasEffects) + script, ...args]
        if (isLost || !args.includes(`lock:${lost}`)) return command
        isLost = true
        // The command is executed regardless.
        server.command(...command)
        return 'hang up'
      })
      return distLock(gateway.url, { retryDelay: 5, ...options })
    }

    test('a lock can be acquired, read, extended, renewed, waited for and released', async (t) => {
      const locks = await connect(t)
      const lock = await locks.acquire('a', 'me')
      assert.equal((await locks.getAcquiredLock('a')).owner, 'me')
      assert.equal(await lock.extend(60000), true)
      const waiting = locks.acquire('a')
      assert.equal(await lock.release(), true)
      assert.equal(await (await waiting).release(), true)

      const renewed = await locks.acquire('a', { ttl: 1500, autoExtend: true })
      await redis.renewed('lock:a')
      assert.equal(await renewed.release(), true)
      assert.deepEqual(await redis.lockKeys(), [])
    })

    test('an acquire whose reply was lost still returns its lock', async (t) => {
      const locks = await connect(t, { lost: 'b' })

      const lock = await locks.acquire('b')

      assert.equal(await lock.release(), true)
    })

    test('a replica serves reads and rejects all other calls', async (t) => {
      const lock = await distLock(redis.url).acquire('e')
      const replica = await startRedis(t, { replicaOf: redis })
      const locks = await connect(t, { server: replica })
      const isThere = async () => (await locks.getAcquiredLock('e'))?.id === lock.id
      await eventually(isThere, 'the lock in the replica')

      for (const call of [
        () => locks.info(),
        () => locks.acquire('f'),
        () => locks.acquire(['e', 'f']),
        // The primary would return false, but a replica may be stale.
        () => locks.releaseLock('e', 'another'),
      ]) {
        await assert.rejects(call, { redisCode: 'READONLY' })
      }
      assert.deepEqual(
        (await locks.query()).held.map(({ name }) => name),
        ['e'],
      )
      assert.equal(await lock.release(), true)
    })

    test("features that need the queue fail with the server's limitation as the reason", async (t) => {
      const locks = await connect(t)
      const { mode, reason } = await locks.info()

      assert.equal(mode, 'classic')
      assert.match(reason, /^ERR .*non.deterministic commands/)
      for (const call of [
        () => locks.acquire('c', { mode: 'shared' }),
        () => locks.acquire('c', { permits: 2 }),
        () => locks.acquire(['c', 'd']),
        () => locks.request('c', { steal: true }, () => {}),
        () => locks.forceRelease('c'),
      ]) {
        const named = (error) => error.message.includes(reason)
        await assert.rejects(call, (error) => error.code === 'ERR_LOCK_UNSUPPORTED' && named(error))
      }
    })
  })
}
