'use strict'

// `ls`, `show` and `watch` name the host and pid of holders and waiters.

const assert = require('node:assert/strict')
const os = require('node:os')
const { test } = require('node:test')
const { cli } = require('../support/cli.js')
const { startCluster } = require('../support/cluster.js')
const { startGateway } = require('../support/gateway.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { queued, separateManager } = require('../support/queue.js')
const { startRedis } = require('../support/redis.js')
const { startSentinels } = require('../support/sentinels.js')

const HERE = `${os.hostname()}:${process.pid}`
const TTL = { ttl: 600_000 }

/** Runs a command that must succeed without a warning, and returns its output. */
async function output(t, url, ...args) {
  const { code, stdout, stderr } = await cli(t, args, { DIST_LOCK_URL: url })
  assert.deepEqual([code, stderr], [0, ''])
  return stdout
}

const rowsOf = (text) => text.match(/.+/g).map((line) => line.split(/ {2,}/))

/** The OWNER column of `ls`. */
async function owners(t, url) {
  const [, ...rows] = rowsOf(await output(t, url, 'ls'))
  return rows.map((cells) => cells[2])
}

/** Starts a gateway that counts `CLIENT LIST` in `lookups`, and refuses it if there is a `refusal`. */
async function countingGateway(t, server, refusal) {
  const counter = { lookups: 0 }
  const { url } = await startGateway(t, server, ([name, subcommand]) => {
    if (name !== 'CLIENT' || subcommand !== 'LIST') return undefined
    counter.lookups++
    return refusal
  })
  return Object.assign(counter, { url })
}

test('ls shows host:pid for holders without an owner, with one lookup for all', async (t) => {
  const server = await startRedis(t)
  const gateway = await countingGateway(t, server)
  const locks = managerFor(t, server.url)
  const lock = await locks.acquire('a', TTL)
  await locks.acquire('b', { ...TTL, owner: 'ada' })
  await managerFor(t, `unix://${server.path}`).acquire('c', TTL)

  assert.deepEqual(await owners(t, gateway.url), [HERE, 'ada', HERE])
  assert.deepEqual([gateway.lookups, lock.owner], [1, ''])
})

test('the table of ls needs no lookup if every holder has an owner', async (t) => {
  const server = await startRedis(t)
  const gateway = await countingGateway(t, server)
  await managerFor(t, server.url).acquire('a', { ...TTL, owner: 'ada' })

  assert.deepEqual([await owners(t, gateway.url), gateway.lookups], [['ada'], 0])
})

test('show names holders and waiters, and --json keeps the empty owner', async (t) => {
  const server = await startRedis(t)
  const lock = await managerFor(t, server.url).acquire('a', TTL)
  const waiting = separateManager(server).acquire('a')
  await queued(server, 1)

  const [, head, holder, , waiter] = rowsOf(await output(t, server.url, 'show', 'a'))
  const { held, pending } = JSON.parse(await output(t, server.url, 'show', '--json', 'a'))

  assert.deepEqual([holder[0], waiter[1]], [HERE, HERE])
  assert.ok(!head.includes('PROCESS'))
  for (const { owner, host, pid } of [held[0], pending[0]])
    assert.deepEqual([owner, host, pid], ['', os.hostname(), process.pid])
  await lock.release()
  await (await waiting).release()
})

test('show and --json name the process beside an owner', async (t) => {
  const server = await startRedis(t)
  const lock = await managerFor(t, server.url).acquire('a', { ...TTL, owner: 'ada' })
  const waiting = separateManager(server).acquire('a', 'bob')
  await queued(server, 1)
  const json = async (...args) => JSON.parse(await output(t, server.url, ...args, '--json'))

  const [, head, holder, , waiter] = rowsOf(await output(t, server.url, 'show', 'a'))
  const [shown, listed] = [await json('show', 'a'), await json('ls')]
  const [event] = (await output(t, server.url, 'watch', '--count', '1', '--json')).split('\n')

  assert.deepEqual(head, ['HELD BY', 'MODE', 'TOKEN', 'ENDS IN', 'PROCESS', 'AGE'])
  assert.deepEqual([holder[0], holder[4], waiter[1], waiter[4]], ['ada', HERE, 'bob', HERE])
  for (const { host, pid } of [shown.held[0], shown.pending[0], listed.held[0], JSON.parse(event)])
    assert.equal(`${host}:${pid}`, HERE)
  await lock.release()
  await (await waiting).release()
})

test('watch looks up each process once, whether or not it is found', async (t) => {
  const server = await startRedis(t)
  const gateway = await countingGateway(t, server)
  await server.command('HSET', 'lock:a', 'id', 'a foreign id', 'owner', '')
  const watching = cli(t, ['watch', '--interval', '10ms', '--url', gateway.url])
  await watching.waitForOutput('held     a  by –')

  const lock = await managerFor(t, server.url).acquire('b', TTL)
  await watching.waitForOutput(`held     b  by ${HERE},`)
  await lock.release()
  await watching.waitForOutput(`freed    b  by ${HERE},`)

  assert.equal(gateway.lookups, 2)
})

test('watch does not repeat a refused lookup for each new process', async (t) => {
  const server = await startRedis(t)
  const gateway = await countingGateway(t, server, 'NOPERM no permission')
  const watching = cli(t, ['watch', '--interval', '10ms', '--url', gateway.url])

  for (const [name, url] of Object.entries({ a: server.url, b: `unix://${server.path}` })) {
    await managerFor(t, url).acquire(name, TTL)
    await watching.waitForOutput(`held     ${name}  by –`)
  }

  assert.equal(gateway.lookups, 1)
})

test('a holder that has disconnected is unknown', async (t) => {
  const server = await startRedis(t)
  const locks = managerFor(t, server.url)
  await locks.acquire('a', TTL)
  await locks.close()
  const isGone = async () => !(await server.command('CLIENT', 'LIST')).includes('name=dist-lock')
  await eventually(isGone, 'the holder disconnects')

  assert.deepEqual(await owners(t, server.url), ['–'])
})

for (const [behaviour, refusal] of Object.entries({
  'does not know': "ERR unknown command 'CLIENT'",
  'disconnects on': 'hang up',
  'never replies to': ['BLPOP', 'nothing', '0'],
})) {
  test(`ls works behind a gateway that ${behaviour} CLIENT LIST`, async (t) => {
    const server = await startRedis(t)
    const gateway = await countingGateway(t, server, refusal)
    await managerFor(t, server.url).acquire('a', TTL)

    assert.deepEqual(await owners(t, gateway.url), ['–'])
  })
}

test('in polling mode, the holder is named if the ACL allows SETNAME and LIST', async (t) => {
  const rules = 'on >pw ~lock:* +eval +evalsha +exists +hmset +pexpire +hget +del +hmget +scan'
  const users = {
    plain: rules,
    named: `${rules} +client|setname`,
    operator: `${rules} +client|list`,
  }
  const server = await startRedis(t, { users })
  const urlOf = (user) => server.url.replace('//', `//${user}:pw@`)
  await managerFor(t, urlOf('named')).acquire('a', TTL)
  await managerFor(t, urlOf('plain')).acquire('b', TTL)

  assert.deepEqual(await owners(t, urlOf('operator')), [HERE, '–'])
  assert.deepEqual(await owners(t, urlOf('plain')), ['–', '–'])
})

test('a host name cannot inject terminal escape sequences', async (t) => {
  const server = await startRedis(t)
  const id = 'c'.repeat(25)
  await server.command('HSET', 'lock:a', 'id', id, 'owner', '')
  const list = `id=1 name=dist-lock:${id.slice(0, 13)}:web\x1b[2J:7 age=0\n`
  const gateway = await countingGateway(t, server, ['ECHO', list])

  assert.deepEqual(await owners(t, gateway.url), ['web�[2J:7'])
})

test('the holder is named with Sentinel', async (t) => {
  const { url } = await startSentinels(t, { replicas: 0, sentinels: 1 })
  await managerFor(t, url).acquire('a', TTL)

  assert.deepEqual(await owners(t, url), [HERE])
})

test('in a Cluster, holders are named whichever node they use', async (t) => {
  const { primaries } = await startCluster(t)
  const urls = primaries.map(({ host, port }) => `redis+cluster://${host}:${port}`)
  // The keys hash to different nodes, and each URL has its own process id.
  for (const [at, url] of urls.entries()) await managerFor(t, url).acquire(`{${'abc'[at]}}`, TTL)

  assert.deepEqual(await owners(t, urls[0]), [HERE, HERE, HERE])
})

test('on a quorum, the holder is named while a node is down', async (t) => {
  const servers = await Promise.all([startRedis(t), startRedis(t), startRedis(t)])
  const urls = servers.map(({ url }) => url)
  await servers[0].stop()
  await managerFor(t, urls).acquire('a', TTL)

  assert.deepEqual(await owners(t, urls.join(' ')), [HERE])
})
