// @ts-check
'use strict'

// The log that `NODE_DEBUG=dist-lock` enables. Every program here must exit by itself.
//
// Known limit: lines are printed by the event loop, so `process.exit()` drops the latest ones.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { runChild } = require('../support/child.js')
const { startCluster } = require('../support/cluster.js')
const { eventually } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')
const { startSentinels } = require('../support/sentinels.js')

/** @typedef {import('node:test').TestContext} TestContext */

/**
 * Runs `main` in a child process, and returns its stderr.
 *
 * @param {TestContext} t
 * @param {unknown} source
 * @param {(here: any) => unknown} main
 * @param {(id: string) => unknown} [whileHeld]   runs between the messages `held` and `continue`
 */
async function logOf(t, source, main, whileHeld) {
  const node = ['env', 'NODE_DEBUG=dist-lock', process.execPath, '--eval']
  const child = runChild(t, { source }, main, [], node)
  if (whileHeld) {
    const [, id] = await child.waitFor('held')
    await whileHeld(id)
    child.send('continue')
  }
  const { code, errors } = await child
  assert.equal(code, 0, errors)
  return errors
}

/**
 * @param {string} log
 * @param {string[]} starts   each must begin exactly one line
 */
function assertOnce(log, ...starts) {
  const lines = log.split(/^DIST-LOCK \d+: /m)
  for (const start of starts) {
    assert.equal(lines.filter((line) => line.startsWith(start)).length, 1, `${start} in\n${log}`)
  }
}

/** @param {any} here */
async function holdAndRelease({ distLock, source, send, waitFor }) {
  const locks = distLock(source, { ttl: 60000, defaults: { owner: 'ada' } })
  const lock = await locks.acquire('report')
  send('held', lock.id)
  await waitFor('continue')
  await locks.getAcquiredLock('report').catch(() => {})
  await lock.release().catch(() => {})
}

test('logs the connection, mode, grant and release, without the password or lock id', async (t) => {
  const redis = await startRedis(t)
  await redis.command('ACL', 'SETUSER', 'app', 'on', '>swordfish', '~*', '&*', '+@all')
  const server = `127.0.0.1:${redis.port}`
  let id = ''

  const log = await logOf(
    t,
    `redis://app:swordfish@${server}`,
    holdAndRelease,
    (held) => (id = held),
  )

  assertOnce(log, `connected to ${server}`, `${server} supports queue mode: `)
  assertOnce(log, "acquired 'lock:report'", "released 'lock:report'")
  assert.match(log, /owner 'ada', ttl 60000 ms, fencing token \d+/)
  assert.doesNotMatch(log, /swordfish|lost/)
  assert.ok(!log.includes(id))
})

test('logs the database, and keys with their full prefix', async (t) => {
  const { port } = await startRedis(t)
  const source = { host: '127.0.0.1', port, db: 13, keyPrefix: 'shop:' }

  const log = await logOf(t, source, holdAndRelease, () => {})

  assertOnce(log, `locks are in database 13 of redis://127.0.0.1:${port}, prefix 'shop:lock:'`)
  assertOnce(log, "acquired 'shop:lock:report'", "released 'shop:lock:report'")
})

test('logs calls that time out or are aborted', async (t) => {
  const log = await logOf(t, 'memory:', async ({ distLock, source }) => {
    const locks = distLock(source, { reentrant: true })
    const request = (name, options) => locks.request(name, options, () => {}).catch(() => {})
    await Promise.all(['a', 'b', 'c'].map((name) => locks.acquire(name)))
    await request('a', { timeout: 20 })
    await request('b', { signal: AbortSignal.timeout(20) })
    await locks.acquire(['c', 'd'], { timeout: 0 })
    await locks.request('e', async () => {
      const running = locks.request('e', () => waiting)
      const waiting = request('e', { timeout: 20 })
      await running
    })
  })

  assertOnce(
    log,
    "did not acquire 'lock:a': it was still busy after the timeout of 20 ms",
    "did not acquire 'lock:b': its signal aborted",
    "did not acquire 'lock:c', 'lock:d': it was busy",
    "nested request: lock 'e' was still busy",
  )
})

test('logs a failed acquire with its code, and without the text of the reply', async (t) => {
  const redis = await startRedis(t)
  const acquire = ({ distLock, source }) =>
    distLock(source, { connectTimeout: 1000 })
      .acquire('report')
      .catch(() => {})

  await redis.command('CONFIG', 'SET', 'maxmemory', '1')
  assertOnce(await logOf(t, redis.url, acquire), "failed to acquire 'lock:report': OOM\n")
  await redis.stop()
  assertOnce(
    await logOf(t, redis.url, acquire),
    "failed to acquire 'lock:report': ERR_LOCK_UNREACHABLE, ECONNREFUSED\n",
  )
})

for (const command of ['publish', 'subscribe']) {
  test(`logs why waiters poll if the ACL denies ${command}`, async (t) => {
    const redis = await startRedis(t)
    await redis.command('ACL', 'SETUSER', 'default', `-${command}`)

    const log = await logOf(t, redis.url, async ({ distLock, source }) => {
      await distLock(source).info()
    })

    assert.match(log, /polling mode: .*NOPERM/)
  })
}

test('logs that Redlock polls', async (t) => {
  const urls = await Promise.all([1, 2, 3].map(async () => (await startRedis(t)).url))

  const log = await logOf(t, urls, holdAndRelease, () => {})

  assertOnce(log, 'using polling mode: Redlock', 'acquired', 'released')
})

test('logs a disconnect, a restart and the resulting loss', async (t) => {
  const redis = await startRedis(t)
  const server = `127.0.0.1:${redis.port}`

  const log = await logOf(t, redis.url, holdAndRelease, () => redis.restart())

  assert.match(log, new RegExp(`disconnected from ${server}: .* connected to ${server}`, 's'))
  assertOnce(log, `failover or restart: ${server}`, "lost 'lock:report'", 'did not release')
})

test('logs failed renewals and releases without the text of the reply', async (t) => {
  const redis = await startRedis(t)

  const log = await logOf(
    t,
    redis.url,
    async ({ distLock, source, send, until }) => {
      const locks = distLock(source)
      const other = await locks.acquire('other', { ttl: 60000 })
      const lock = await locks.acquire('report', { ttl: 2000, autoExtend: true })
      send('held')
      await until(() => lock.state === 'lost')
      await other.release().catch(() => {})
    },
    () => redis.command('ACL', 'SETUSER', 'default', '-@scripting'),
  )

  assert.match(log, /failed to renew 'lock:report': NOPERM\n/)
  assertOnce(
    log,
    "lost 'lock:report': its lease expired",
    "failed to release 'lock:other': NOPERM\n",
  )
})

test('logs a Sentinel failover', async (t) => {
  const sentinels = await startSentinels(t, { sentinels: 1, downAfter: 5000 })
  const [primary, replica] = sentinels.servers

  const log = await logOf(t, sentinels.url, holdAndRelease, async () => {
    await sentinels.failover()
    await primary.stop()
  })

  assertOnce(log, `failover: the primary is now 127.0.0.1:${replica.port}`)
})

test('logs a Cluster redirect', async (t) => {
  const cluster = await startCluster(t, { spare: 1 })
  const [from, to] = [await cluster.ownerOf('lock:report'), cluster.spares[0]]

  const log = await logOf(t, cluster.source, holdAndRelease, async () => {
    const move = await cluster.beginMove('lock:report', to)
    await move.moveKeys()
  })

  assert.match(log, new RegExp(`redirected by \\S+:${from.port}: ASK \\d+ \\S+:${to.port}\n`))
})

test('logs a Cluster failover', async (t) => {
  const cluster = await startCluster(t, { replicas: 1 })
  const replica = cluster.standby[cluster.primaries.indexOf(await cluster.ownerOf('lock:report'))]

  const log = await logOf(t, cluster.source, holdAndRelease, async () => {
    await replica.command('CLUSTER', 'FAILOVER', 'TAKEOVER')
    await eventually(
      async () => (await cluster.owners()).length === 3,
      'the old primary steps down',
    )
  })

  assert.match(log, new RegExp(`failover: 127.0.0.1:${replica.port} `))
})

test('sanitizes names and owners, and does not treat them as formats', async (t) => {
  const log = await logOf(t, 'memory:', async ({ distLock, source }) => {
    const locks = distLock(source, { defaults: { owner: '%d\nada' } })
    const lock = await locks.acquire('%s%%\x1b[2J')
    await locks.forceRelease(lock.resource)
    await lock.release()
  })

  assertOnce(log, 'using queue mode: memory:', "acquired 'lock:%s%%�[2J'", "lost 'lock:%s%%�[2J'")
  assert.match(log, /owner '%d�ada'/)
  assert.ok(!log.includes('\x1b'))
})

test('logs requests, multi-locks and a release by extend', async (t) => {
  const log = await logOf(t, 'memory:', async ({ distLock, source }) => {
    const locks = distLock(source)
    await locks.request('a', () => {})
    await locks.request(['b', 'c'], () => {})
    await (await locks.acquire('d')).extend(1)
  })

  for (const name of 'abcd') assertOnce(log, `acquired 'lock:${name}'`, `released 'lock:${name}'`)
})

test('logs each event once if the package is loaded twice', async (t) => {
  const log = await logOf(t, 'memory:', async ({ distLock, source }) => {
    for (const file of Object.keys(require.cache))
      if (file.endsWith('.js')) delete require.cache[file]
    require(`${process.cwd()}/lib/api/dist-lock.js`)
    await distLock(source).request('report', () => {})
  })

  assertOnce(log, 'using queue mode', 'acquired', 'released')
})

test('a held lock is not watched, and does not keep the process alive', async (t) => {
  const redis = await startRedis(t)

  const log = await logOf(t, redis.url, async ({ distLock, source }) => {
    await distLock(source).acquire('report', { ttl: 600000, autoExtend: true })
    process.exitCode = Number(require('node:diagnostics_channel').hasSubscribers('dist-lock:lost'))
  })

  assertOnce(log, 'acquired')
})

test('prints nothing by default', async (t) => {
  const { errors } = await runChild(t, {}, ({ distLock }) =>
    distLock('memory:').request('report', () => {}),
  )

  assert.equal(errors, '')
})

test('logs a refused login, and not as a choice of mode', async (t) => {
  const { port } = await startRedis(t, { password: 'right' })
  const log = await logOf(t, `redis://:wrong@127.0.0.1:${port}`, ({ distLock, source }) =>
    distLock(source)
      .request('report', () => {})
      .catch(() => {}),
  )
  assert.match(log, new RegExp(`${port} refused the connection: WRONGPASS`))
  assert.doesNotMatch(log, /polling/)
})

test('logs a forced release', async (t) => {
  const log = await logOf(t, 'memory:', async ({ distLock, source }) => {
    await distLock(source).acquire('report')
    await distLock(source).forceRelease('report')
  })
  assertOnce(log, "force-released 'lock:report'")
})
