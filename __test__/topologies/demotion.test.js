'use strict'

// `info()` on a primary that becomes a replica while the process is connected.
//
// Known limits:
// - It is not noticed if the ACL allows only some of the keys under the manager's prefix.
// - While Sentinel still names the demoted server, the error is ERR_LOCK_UNREACHABLE, as for any call.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { managerFor } = require('../support/manager.js')
const { freePort, startRedis } = require('../support/redis.js')
const { startSentinels } = require('../support/sentinels.js')

const VERSION_2_RULES = 'on >pw ~lock:* +eval +evalsha +exists +hmset +pexpire +hget +del +hmget'

const demote = async (server) => server.command('REPLICAOF', '127.0.0.1', await freePort())

for (const [who, login] of Object.entries({
  'the default user': '',
  'a user with the permissions of version 2': 'old:pw@',
})) {
  test(`info() rejects while the server is demoted, for ${who}`, async (t) => {
    const server = await startRedis(t, { users: { old: VERSION_2_RULES } })
    const locks = managerFor(t, server.url.replace('//', `//${login}`))
    const before = await locks.info()

    await demote(server)
    await assert.rejects(locks.info(), { code: 'ERR_LOCK_REDIS', redisCode: 'READONLY' })

    await server.command('REPLICAOF', 'NO', 'ONE')
    assert.deepEqual(await locks.info(), before)
  })
}

for (const setting of ['maxmemory', 'min-replicas-to-write']) {
  test(`info() resolves if ${setting} makes the primary refuse locks`, async (t) => {
    const server = await startRedis(t)
    const locks = managerFor(t, server.url, { minReplicas: 1 })
    await locks.info()

    await server.command('CONFIG', 'SET', setting, '1')

    assert.deepEqual(await locks.info(), { mode: 'queue' })
    await assert.rejects(locks.acquire('a'), { redisCode: /^(OOM|NOREPLICAS)$/ })
  })
}

test('with Redlock, info() rejects once a majority is demoted', async (t) => {
  const servers = await Promise.all([startRedis(t), startRedis(t), startRedis(t)])
  const locks = managerFor(
    t,
    servers.map(({ url }) => url),
  )
  await locks.info()

  await demote(servers[0])
  assert.equal((await locks.info()).mode, 'classic')
  await demote(servers[1])
  await assert.rejects(locks.info(), { redisCode: 'READONLY' })
})

test('with Sentinel, info() follows the failover', async (t) => {
  const sentinels = await startSentinels(t, { sentinels: 1, downAfter: 5000 })
  const locks = managerFor(t, sentinels.url)
  await locks.info()

  await sentinels.failover()
  await demote(sentinels.servers[0])

  assert.deepEqual(await locks.info(), { mode: 'queue' })
})
