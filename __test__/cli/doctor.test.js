'use strict'

// `dist-lock doctor`, and the behaviour that all commands share.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const path = require('node:path')
const { test } = require('node:test')
const distLock = require('../..')
const { version } = require('../../package.json')
const { commands } = require('../../lib/cli/main.js')
const { check } = require('../../lib/cli/doctor/checks.js')
const { ACL_RULES } = require('../../lib/cli/acl.js')
const exitCodes = require('../../lib/cli/exit-codes.js')
const { cli, cliOnTerminal, hasTerminals } = require('../support/cli.js')
const { startGateway } = require('../support/gateway.js')
const { startProxy } = require('../support/proxy.js')
const { freePort, sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis({ args: ['--appendonly', 'yes', '--appendfsync', 'always'] })

/** Runs doctor, and indexes its findings by name. */
async function findings(t, url, env) {
  const args = ['doctor', '--json', '--samples', '20', '--url', url]
  const { code, stdout, stderr } = await cli(t, args, env)
  assert.equal(stderr, '')
  const document = JSON.parse(stdout)
  const byName = Object.fromEntries(document.findings.map((finding) => [finding.name, finding]))
  return { code, document, byName }
}

test('a well-configured server has no problems, and no locks are left behind', async (t) => {
  const { code, document, byName } = await findings(t, redis.url)

  assert.equal(code, 0)
  assert.equal(document.healthy, true)
  assert.equal(document.url, redis.url)
  assert.match(byName.server.message, /^(Redis|Valkey) \d+\.\d+\.\d+, standalone/)
  assert.match(byName.persistence.level, /^(ok|note)$/)
  assert.equal(document.mode.mode, 'queue')
  assert.ok(document.latency.median > 0 && document.latency.p99 >= document.latency.median)
  assert.ok(document.handoff > 0)
  assert.ok(Math.abs(document.clock.ahead) < 1000, 'the server is on this machine')
  assert.deepEqual(await redis.lockKeys(), [])
})

test('a clock that was ahead and has been corrected is not reported as ahead', async (t) => {
  const server = await startRedis(t)
  await server.command('SET', 'dist-lock:fence', `${Date.now() + 2 * 3600_000}000`)

  const { ahead, within } = (await findings(t, server.url)).document.clock
  assert.ok(Math.abs(ahead) < within + 1000, `${ahead} ms ahead`)

  // Without INFO, only the fencing tokens show the time.
  await server.command('ACL', 'SETUSER', 'default', '-info')
  assert.match((await findings(t, server.url)).byName.clock.message, /is or was .* ahead/)
})

test('a time in whole seconds in INFO does not make a correct clock look wrong', async (t) => {
  const server = await startRedis(t)
  const info = () => `server_time_usec:${Math.floor(Date.now() / 1000)}000000\r\n`
  const { url } = await startGateway(t, server, ([name]) =>
    name === 'INFO' ? ['ECHO', info()] : undefined,
  )

  const fromTokens = await findings(t, url)
  await server.command('SET', 'dist-lock:fence', `${Date.now() + 3600_000}000`)
  const fromInfo = await findings(t, url)

  assert.match(fromTokens.byName.clock.message, /matches/)
  assert.ok(fromTokens.document.clock.within < 500)
  assert.match(fromInfo.byName.clock.message, /matches/)
  assert.ok(fromInfo.document.clock.within >= 500)
})

test('a distant server gets fewer samples, unless their number is given', async (t) => {
  const proxy = await startProxy(t, redis)
  proxy.delay.reply = 70

  const [byDefault, given] = await Promise.all([
    cli(t, ['doctor', '--json', '--url', proxy.url]),
    cli(t, ['doctor', '--samples', '20', '--url', proxy.url]),
  ])

  const { samples } = JSON.parse(byDefault.stdout).latency
  assert.ok(samples >= 3 && samples < 20, `${samples} samples`)
  assert.match(given.stdout, /\(20 samples\)/)
  assert.equal(given.stderr, '')
})

test('--samples shows its progress on a terminal, and clears it before the report', async (t) => {
  if (!hasTerminals) return t.skip('script(1) is not available')
  const proxy = await startProxy(t, redis)
  proxy.delay.reply = 30

  const { stdout } = await cliOnTerminal(t, ['doctor', '--samples', '20', '--url', proxy.url])

  assert.match(stdout, /^(\d+ of 20 samples\r)+ {15,}\r\S*redis:/)
})

test('a connection failure during the handoff test is reported as a Redis error', async (t) => {
  const proxy = await startProxy(t, redis)
  const names = []
  proxy.on('request', (chunk) => {
    const [name] = /dist-lock:doctor:[-\w]+/.exec(chunk) ?? []
    if (name === undefined) return
    names.push(name)
    const isAwaited = new Set(names).size === 2 && names.filter((one) => one === name).length === 2
    if (!isAwaited) return
    proxy.refuse()
    proxy.hangUp()
  })

  const args = ['doctor', '--samples', '1', '--connect-timeout', '300ms', '--url', proxy.url]
  const { code, stderr } = await cli(t, args)

  assert.equal(code, exitCodes.REDIS)
  assert.match(stderr, /^dist-lock: .*\n$/)
})

test('the text report has a line per finding, and no colours without a terminal', async (t) => {
  const { code, stdout } = await cli(t, ['doctor', '--samples', '5'], { REDIS_URL: redis.url })

  assert.equal(code, 0)
  assert.ok(stdout.startsWith(`${redis.url}\n\n✓ server `), stdout)
  assert.match(stdout, /^✓ queue +.*FIFO/m)
  assert.ok(!stdout.includes('\x1b'))
})

test('eviction and missing persistence are reported with a fix', async (t) => {
  const args = ['--maxmemory', '100mb', '--maxmemory-policy', 'allkeys-lru']
  const server = await startRedis(t, { args })

  const { code, byName } = await findings(t, server.url)

  assert.equal(code, 1)
  assert.equal(byName.eviction.level, 'problem')
  assert.match(byName.eviction.advice, /noeviction/)
  assert.equal(byName.persistence.level, 'warning')
})

test('a replica is reported as a problem', async (t) => {
  const replica = await startRedis(t, { replicaOf: redis })

  const { code, byName } = await findings(t, replica.url)

  assert.equal(code, 1)
  assert.match(byName.role.message, /^this server is a replica/)
})

test('missing ACL permissions for the queue and for INFO are listed', async (t) => {
  const rules = '+evalsha +eval +exists +hget +hmget +hmset +pexpire +del'
  const users = { ada: `on >hunter2 ~lock:* ${rules}` }
  const server = await startRedis(t, { users })

  const { code, document, byName } = await findings(t, server.url, {
    DIST_LOCK_USERNAME: 'ada',
    DIST_LOCK_PASSWORD: 'hunter2',
  })

  assert.equal(code, 0)
  assert.equal(byName.queue.level, 'warning')
  assert.match(byName.queue.advice, /~dist-lock:\* &dist-lock:\*/)
  assert.match(byName.server.advice, /\+info/)
  assert.ok(!JSON.stringify(document).includes('hunter2'))
})

test('the ACL rules that doctor suggests match the documentation', () => {
  const page = fs.readFileSync(path.join(__dirname, '../../docs/connections.md'), 'utf8')
  const [, documented] = /```acl\nACL SETUSER locks (.*)\n```/.exec(page)

  const others = ['on', '>password', '~lock:*', 'resetchannels', '-@all']
  const wanted = documented.split(' ').filter((word) => !others.includes(word))
  assert.deepEqual(ACL_RULES.split(' '), wanted)
})

test('doctor exits with 69 if Redis is unreachable', async (t) => {
  const url = `redis://:hunter2@127.0.0.1:${await freePort()}`

  const { code, stderr } = await cli(t, ['doctor', '--connect-timeout', '100ms', '--url', url])

  assert.equal(code, 69)
  assert.match(stderr, /^dist-lock: cannot reach Redis: 127\.0\.0\.1:/)
  assert.doesNotMatch(stderr, /hunter2/)
})

test('with Redlock, an unreachable node is a problem, and the others are still checked', async (t) => {
  const unreachable = `redis://127.0.0.1:${await freePort()}`
  const args = ['doctor', '--json', '--samples', '5', '--connect-timeout', '1s']

  const { code, stdout } = await cli(t, [...args, '--url', unreachable, '--url', redis.url])

  const [first, second] = JSON.parse(stdout)
  assert.equal(code, 1)
  assert.deepEqual([first.url, first.healthy, second.healthy], [unreachable, false, true])
  assert.deepEqual([first.findings[0].name, first.findings[0].level], ['server', 'problem'])
  assert.match(first.findings[0].message, /^cannot reach Redis: /)
})

test('with Redlock, every node is reported in polling mode', async (t) => {
  const server = await startRedis(t)
  const urls = ['--url', redis.url, '--url', server.url]
  const whole = await distLock([redis.url, server.url]).info()

  const { code, stdout } = await cli(t, ['doctor', '--json', '--samples', '1', ...urls])

  assert.equal(code, 0)
  for (const { mode, findings } of JSON.parse(stdout)) {
    const names = findings.map(({ name }) => name)
    assert.deepEqual(mode, whole)
    assert.match(findings[names.indexOf('queue')].message, /no queue and no fencing tokens/)
    assert.ok(!names.includes('hand-off'))
  }
})

test('findings follow from the facts', () => {
  const facts = {
    info: {
      redis_version: '7.2.0',
      role: 'master',
      aof_enabled: '1',
      connected_slaves: '2',
      used_memory: '95',
      maxmemory: '100',
      maxmemory_policy: 'noeviction',
      connected_clients: '9000',
      maxclients: '10000',
    },
    connecting: 1,
    mode: { mode: 'queue' },
    latency: { median: 1, p99: 400, samples: 10 },
    handoff: 900,
    clock: { ahead: 5000, within: 1 },
  }
  const level = (facts, name) =>
    check({ ...facts, servers: [{ info: facts.info }] }).find((finding) => finding.name === name)
      ?.level

  for (const name of ['memory', 'replication', 'clients', 'hand-off', 'latency'])
    assert.equal(level(facts, name), 'warning', name)
  assert.equal(level(facts, 'clock'), 'note')
  assert.equal(level({ ...facts, latency: { ...facts.latency, median: 800 } }, 'hand-off'), 'ok')
  const guarded = { ...facts, info: { ...facts.info, min_slaves_good_slaves: '2' } }
  assert.equal(level(guarded, 'replication'), 'warning')
  const failing = { ...facts, info: { ...facts.info, aof_last_write_status: 'err' } }
  assert.equal(level(failing, 'persistence'), 'problem')
})

/** The finding of one check for a server whose INFO has these fields. */
function finding(name, { mode = { mode: 'queue' }, refusal, ...info }) {
  const facts = { connecting: 1, mode, servers: [refusal ? { refusal } : { info }] }
  return check(facts).find((finding) => finding.name === name)
}

test('the hint for polling mode depends on the cause: ACL, version, proxy or Cluster', () => {
  const advised = (reason, info) => finding('queue', { ...info, mode: { mode: 'classic', reason } })
  const old = 'ERR unknown command: redis.set_repl'
  const aclErrors = [
    "NOPERM this user has no permissions to run the 'subscribe' command",
    "NOPERM The user executing the script can't publish to the channel mentioned in the script",
  ]
  const others = [
    [old, '4.0.14', /^Use Redis 5 or newer, or Valkey/],
    [old, '7.2.0', /^Use .*Redis 7 or newer/],
    [old, '6.2.1', /^Set lua-replicate-commands yes/],
    ['ERR Write commands not allowed after non deterministic commands', '2.8.17', /^Use Redis 5/],
    ["ERR unknown command 'SUBSCRIBE'", '7.0.0', /proxy .* not an ACL/],
    ['ERR PUBLISH is refused: a non local key in a cluster node', '7.0.0', /across shards/],
    ['CROSSSLOT this server is a node of a Redis Cluster', '7.0.0', /^Use redis\+cluster:/],
  ]

  for (const reason of aclErrors) {
    assert.ok(advised(reason, {}).advice.endsWith(`: ${ACL_RULES}`))
    // Redis 6.0 has no channel permissions.
    assert.doesNotMatch(advised(reason, { redis_version: '6.0.20' }).advice, /&/)
  }
  for (const [reason, version, expected] of others) {
    const { message, advice } = advised(reason, { redis_version: version })
    assert.ok(message.endsWith(reason))
    assert.match(advice, expected)
    assert.doesNotMatch(advice, /grant|\+eval/i)
  }
})

test('an Active-Active database is reported as a problem', () => {
  for (const info of [{ role: 'master', crdt_config_version: '1' }, { role: 'active-replica' }]) {
    const { level, message, advice } = finding('role', info)

    assert.equal(level, 'problem')
    assert.match(message, /Active-Active.* two callers/)
    assert.match(advice, /one primary/)
  }
})

test('a Sentinel is detected, and the suggested URL has the name of its primary', async (t) => {
  const config = `sentinel monitor main 127.0.0.1 ${redis.port} 1`
  const sentinel = await startRedis(t, { args: ['--sentinel'], config })

  const { code, byName } = await findings(t, sentinel.url)

  assert.equal(code, 1)
  assert.match(byName.role.message, /^this is a Sentinel/)
  assert.match(byName.role.advice, /redis\+sentinel:\/\/host:port\?name=main /)
})

test('features that an old server lacks are not suggested', () => {
  const old = { role: 'master', redis_version: '2.8.17', connected_slaves: '1' }

  const { message, advice } = finding('replication', {
    ...old,
    mode: { mode: 'classic', reason: '' },
  })

  assert.equal(finding('eviction', old).level, 'note')
  assert.match(message, /^1 replica: /)
  assert.doesNotMatch(advice ?? '', /minReplicas|token/)
})

test('a server without INFO is still checked', async (t) => {
  const gateway = await startGateway(t, redis, ([command]) =>
    command === 'INFO' ? "ERR unknown command 'INFO'" : undefined,
  )

  const { code, byName } = await findings(t, gateway.url)

  assert.equal(code, 0)
  assert.equal(byName.server.level, 'note')
  assert.match(byName.server.message, /: ERR unknown command 'INFO'$/)
  assert.equal(byName.queue.level, 'ok')
})

test('Active-Active is detected if only INFO crdt reports it', async (t) => {
  const gateway = await startGateway(t, redis, ([command, section]) =>
    command === 'INFO' && section === 'crdt'
      ? ['ECHO', '# CRDT\r\ncrdt_slots:0-16383\r\n']
      : undefined,
  )

  const { code, byName } = await findings(t, gateway.url)

  assert.notEqual(code, 0)
  assert.match(byName.role.message, /several primaries/)
})

test('every command has help with examples, through help and --help', async (t) => {
  for (const [name, command] of Object.entries(commands)) {
    const [help, flag] = await Promise.all([cli(t, ['help', name]), cli(t, [name, '--help'])])

    assert.equal(help.code, 0)
    assert.equal(help.stdout, flag.stdout)
    assert.match(help.stdout, /Examples:/)
    assert.match(help.stdout, /Exit codes?:/)
    for (const option of Object.keys(command.options))
      assert.ok(help.stdout.includes(`--${option}`), `${name} --${option}`)
  }
})

test('the exit codes are documented', () => {
  const page = fs.readFileSync(path.join(__dirname, '../../docs/command-line.md'), 'utf8')

  for (const [name, code] of Object.entries(exitCodes))
    assert.match(page, new RegExp(`^\\| ${code}( \\+ n)? +\\| `, 'm'), name)
})

test('no command prints the overview with 64, and --version prints the version', async (t) => {
  const [nothing, help, unknown, versionOutput] = await Promise.all([
    cli(t, []),
    cli(t, ['--help']),
    cli(t, ['runn']),
    cli(t, ['--version']),
  ])

  assert.equal(nothing.code, 64)
  assert.equal(nothing.stderr, help.stdout)
  for (const [name, { summary }] of Object.entries(commands)) {
    assert.ok(help.stdout.includes(summary), name)
  }
  assert.equal(unknown.code, 64)
  assert.match(unknown.stderr, /unknown command "runn"/)
  assert.equal(versionOutput.stdout, `${version}\n`)
})

test('a Valkey Sentinel is detected despite its different INFO field names', async (t) => {
  const info = '# Server\r\nvalkey_version:8.0.1\r\nserver_mode:sentinel\r\n'
  const { url } = await startGateway(t, redis, ([name]) =>
    name === 'INFO' ? ['ECHO', info] : undefined,
  )

  const { code, byName } = await findings(t, url)

  assert.equal(code, 1)
  assert.match(byName.role.message, /^this is a Sentinel/)
})

test('if only Pub/Sub is refused, polling mode is reported with fencing tokens intact', async (t) => {
  const server = await startRedis(t, { users: { default: 'on nopass ~* &* +@all -subscribe' } })

  const { stdout } = await cli(t, ['doctor', '--samples', '1', '--url', server.url])

  assert.match(stdout, /polling mode, with no queue: /)
})

test('only appendfsync always is reported as keeping locks through a crash', () => {
  for (const [info, level] of [
    [{ aof_enabled: '1', appendfsync: 'always' }, 'ok'],
    [{ aof_enabled: '1' }, 'note'],
    [{ aof_enabled: '1', appendfsync: 'everysec' }, 'warning'],
    [{ aof_enabled: '1', appendfsync: 'no' }, 'warning'],
    [{ aof_enabled: '0', appendfsync: 'always' }, 'warning'],
  ]) {
    const found = finding('persistence', info)

    assert.equal(found.level, level, JSON.stringify(info))
    if (level !== 'ok') assert.match(found.advice, /appendfsync always/)
  }
})
