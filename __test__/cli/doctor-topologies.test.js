'use strict'

// `dist-lock doctor` with several servers: Cluster and Redlock.
//
// Known limits that do not affect safety:
// - Behind a single endpoint, `doctor` does not know a Cluster's primaries, and locks in a few random slots.

const assert = require('node:assert/strict')
const { after, before, test } = require('node:test')
const { cli, cliInProcess } = require('../support/cli.js')
const { startCluster } = require('../support/cluster.js')
const { startRedis } = require('../support/redis.js')

let cluster
/** The last one has a single slot. */
let nodes
const cleanups = []
before(async () => {
  cluster = await startCluster({ after: (cleanup) => cleanups.push(cleanup) }, { spare: 1 })
  nodes = cluster.nodes
})
after(() => Promise.all(cleanups.map((cleanup) => cleanup())))

const addressOf = ({ host, port }) => `${host}:${port}`

/** The findings for the Cluster, by name. */
async function findings(t, ...args) {
  const url = `redis+cluster://${nodes.map(addressOf)}`
  const { code, stdout } = await cli(t, [
    'doctor',
    '--json',
    '--samples',
    '1',
    '--url',
    url,
    ...args,
  ])
  return { code, ...Object.fromEntries(JSON.parse(stdout).findings.map((one) => [one.name, one])) }
}

test('in a Cluster, the worst finding is reported with the address of its primary', async (t) => {
  await nodes[1].command('CONFIG', 'SET', 'maxmemory-policy', 'allkeys-lru')
  await nodes[1].command('CONFIG', 'SET', 'maxmemory', '100mb')
  t.after(() => nodes[1].command('CONFIG', 'SET', 'maxmemory', '0'))

  const { code, eviction, replication } = await findings(t)

  assert.deepEqual([code, eviction.level], [1, 'problem'])
  assert.ok(eviction.message.startsWith(`${addressOf(nodes[1])}: when memory is full`))
  assert.match(replication.message, /^no replicas/)
})

test('primaries with different problems are all reported', async (t) => {
  for (const [at, policy] of ['allkeys-lru', 'volatile-lru'].entries()) {
    await nodes[at].command('CONFIG', 'SET', 'maxmemory-policy', policy)
    await nodes[at].command('CONFIG', 'SET', 'maxmemory', '100mb')
    t.after(() => nodes[at].command('CONFIG', 'SET', 'maxmemory', '0'))
  }
  const url = `redis+cluster://${addressOf(nodes[0])}`

  const { stdout } = await cliInProcess(['doctor', '--samples', '1', '--url', url])

  for (const node of nodes.slice(0, 2))
    assert.ok(stdout.includes(`${addressOf(node)}: when memory`))
  assert.equal(stdout.match(/^✓ server/gm).length, 1)
})

test('a primary that refuses INFO is reported, and the test locks still run', async (t) => {
  await nodes[2].command('ACL', 'SETUSER', 'default', '-info')
  t.after(() => nodes[2].command('ACL', 'SETUSER', 'default', '+info'))

  const { code, server, queue } = await findings(t)

  assert.deepEqual([code, server.level, queue.level], [0, 'note', 'ok'])
  assert.ok(server.message.startsWith(`${addressOf(nodes[2])}: `))
  assert.match(server.advice, /\+info/)
})

/** Changes a setting whose default is 0, until the test ends. */
async function configure(t, node, setting, value) {
  await node.command('CONFIG', 'SET', setting, value)
  t.after(() => node.command('CONFIG', 'SET', setting, '0'))
}

for (const [setting, refusal] of Object.entries({
  'min-replicas-to-write': 'NOREPLICAS',
  maxmemory: 'OOM',
})) {
  test(`a primary with one slot that replies ${refusal} is named`, async (t) => {
    await configure(t, nodes[3], setting, '1')

    // None of these braces is a hash tag.
    for (const prefix of ['lock:', 'a{', 'a{}{b}']) {
      const { code, locks } = await findings(t, '--prefix', prefix)

      assert.deepEqual([code, locks?.level], [1, 'problem'], prefix)
      assert.match(locks.message, new RegExp(`^${addressOf(nodes[3])}: .*${refusal}`))
    }
  })
}

test('with a hash tag in the prefix, only its primary has to grant locks', async (t) => {
  const owner = await cluster.ownerOf('{app}')
  const refuse = (node) => configure(t, node, 'min-replicas-to-write', '1')
  await Promise.all(nodes.filter((node) => node !== owner).map(refuse))

  const { code, locks, latency } = await findings(t, '--prefix', '{app}:')
  await refuse(owner)
  const url = `redis+cluster://${addressOf(nodes[0])}`
  const refused = await cli(t, ['doctor', '--prefix', '{app}:', '--url', url])

  assert.deepEqual([code, refused.code], [0, 69])
  for (const text of [locks.message, latency.message, refused.stderr]) {
    assert.ok(text.includes(`${addressOf(owner)}: `), text)
  }
})

test('repeated runs leave only two fencing counters on each primary', async (t) => {
  await Promise.all(nodes.map((node) => node.command('FLUSHALL')))

  for (let runs = 0; runs < 3; runs++) assert.equal((await findings(t)).code, 0)

  for (const node of nodes) {
    const keys = await node.command('KEYS', '*')
    // The handshake writes one of them.
    assert.match(keys.join(' '), /^dist-lock:fence:\S+( dist-lock:fence:\S+)?$/)
  }
})

test('a slot without a primary is a problem, unless the prefix avoids it', async (t) => {
  const args = ['--cluster-require-full-coverage', 'no']
  const node = await startRedis(t, { cluster: true, args })
  await node.command('CLUSTER', 'ADDSLOTSRANGE', 1, 16383)
  await cluster.settled('cluster_state:ok', [node])
  const doctor = ['doctor', '--url', `redis+cluster://${addressOf(node)}`]

  const { code, stdout } = await cli(t, doctor)

  assert.equal(code, 1)
  assert.match(stdout, /^✗ slots +1 hash slot /m)
  assert.equal((await cli(t, [...doctor, '--prefix', '{app}:'])).code, 0)
})

test('a dead primary is named without waiting for the Cluster to recover', async (t) => {
  const broken = await startCluster(t, { nodeTimeout: 2000 })
  const [dead, ...others] = broken.primaries
  await dead.stop()
  await broken.settled('cluster_state:fail', others)
  const url = `redis+cluster://${addressOf(others[0])}`

  const { code, stdout } = await cli(t, ['doctor', '--connect-timeout', '1h', '--url', url])

  assert.equal(code, 1)
  assert.deepEqual(stdout.match(/(?<=^✗ \w+ +)\S+/gm), [`${addressOf(dead)}:`])
})

test('a hung primary is a problem, and the others are still checked', async (t) => {
  await nodes[0].pause()
  t.after(() => nodes[0].resume())

  const { code, server, persistence } = await findings(t, '--connect-timeout', '2s')

  assert.deepEqual([code, server.level, persistence.level], [1, 'problem', 'warning'])
  assert.ok(server.message.startsWith(`${addressOf(nodes[0])}: cannot reach Redis`), server.message)
})

test('a Cluster node used as a single server is always detected', async () => {
  for (const { url } of Array(8).fill(nodes).flat()) {
    const { code, stderr } = await cliInProcess(['doctor', '--url', url])

    assert.equal(code, 69)
    assert.match(stderr, /Redis Cluster.*redis\+cluster:/)
  }
})

test('an invalid combination of servers is rejected, as by run', async () => {
  const urls = 'memory:a memory:b memory:b'

  const { code, stderr } = await cliInProcess(['doctor', '--samples', '1', '--url', urls])

  assert.equal(code, 64)
  assert.match(stderr, /Expected independent servers in --url; got .* twice/)
})

test('with Redlock, an append-only file without appendfsync always is a warning', async (t) => {
  const start = () => startRedis(t, { args: ['--appendonly', 'yes', '--appendfsync', 'no'] })
  const urls = (await Promise.all([start(), start()])).map(({ url }) => url).join(' ')

  const { stdout } = await cli(t, ['doctor', '--samples', '1', '--url', urls])

  assert.match(stdout, /^! persistence .*\n.*appendfsync always/m)
})
