'use strict'

// How `dist-lock` selects the Redis server and the credentials.
//
// Known limits that do not affect safety:
// - DIST_LOCK_USERNAME and DIST_LOCK_PASSWORD override a URL from the environment, but only complete a --url
//   that has no password and no other user.
// - Quotes and whitespace around values are stripped, except in passwords.

const assert = require('node:assert/strict')
const { X509Certificate } = require('node:crypto')
const { execFile } = require('node:child_process')
const fs = require('node:fs')
const { once } = require('node:events')
const { test } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { hintFor } = require('../../lib/cli/hints.js')
const { connect } = require('../../lib/cli/connection.js')
const { address } = require('../../lib/config/address.js')
const { certificates } = require('../support/certificates.js')
const { PROGRAM, cli, cliInProcess } = require('../support/cli.js')
const { startProxy } = require('../support/proxy.js')
const { startRedis } = require('../support/redis.js')

/** The manager created from these variables and options. */
function connected(env, values = {}) {
  const before = { ...process.env }
  Object.assign(process.env, env)
  try {
    return connect(values)
  } finally {
    for (const name in env) delete process.env[name]
    Object.assign(process.env, before)
  }
}

test('the printed address never includes a password', () => {
  const shown = (...url) => address(connected({}, { url }).source.settings())

  assert.equal(shown('redis://ada:hunter2@[::1]:7000/3'), 'redis://[::1]:7000/3')
  assert.equal(shown('rediss://:hunter2@redis.internal'), 'rediss://redis.internal:6379')
  assert.equal(shown('unix:///a/redis.sock?password=hunter2&db=1'), 'unix:///a/redis.sock?db=1')
  const sentinel = 'redis+sentinel://:hunter2@a:1,b/2?name=main&sentinelPassword=hunter2'
  assert.equal(shown(sentinel), 'redis+sentinel://a:1,b:26379/2?name=main')
  assert.equal(shown('redis+cluster://:hunter2@a:1,b'), 'redis+cluster://a:1,b:6379')
  assert.equal(shown('memory:x'), 'memory:x')
  const three = ['a', 'b', 'c'].map((host) => `redis://:hunter2@${host}:1`)
  assert.equal(shown(...three), 'redis://a:1 redis://b:1 redis://c:1')
})

/** The username and password that would be sent. */
function credentials(env, ...url) {
  const { username, password } = connected(env, url.length > 0 ? { url } : {}).source.settings()
  return [username, password]
}

test('quotes and whitespace around a variable are ignored', () => {
  for (const around of ['', '"', "'"]) {
    const env = {
      DIST_LOCK_URL: ` ${around}redis://a:1${around}\r\n`,
      DIST_LOCK_PREFIX: `${around}app:${around}\n`,
      DIST_LOCK_USERNAME: `${around}ada${around} `,
      DIST_LOCK_PASSWORD: 'hunter2\r\n',
    }
    const manager = connected(env)

    assert.equal(address(manager.source.settings()), 'redis://a:1')
    assert.equal(manager.keyOf('x'), 'app:x')
    assert.deepEqual(credentials(env), ['ada', 'hunter2'])
  }
})

test('an empty variable counts as unset', () => {
  for (const empty of ['', ' ', '""', '\n']) {
    const names = ['DIST_LOCK_URL', 'DIST_LOCK_PREFIX', 'DIST_LOCK_USERNAME', 'DIST_LOCK_PASSWORD']
    const env = Object.fromEntries(names.map((name) => [name, empty]))
    const manager = connected({ ...env, REDIS_URL: 'redis://ada:old@a:1' })

    assert.equal(address(manager.source.settings()), 'redis://a:1')
    assert.equal(manager.keyOf('x'), 'lock:x')
    assert.deepEqual(credentials({ ...env, REDIS_URL: 'redis://ada:old@a:1' }), ['ada', 'old'])
    const nowhere = connected({ ...env, REDIS_URL: empty }).source.settings()
    assert.equal(address(nowhere), 'redis://localhost:6379')
    assert.equal(nowhere.password, undefined)
  }
})

test('an empty --prefix overrides the environment', () => {
  assert.equal(connected({ DIST_LOCK_PREFIX: 'app:' }, { prefix: '' }).keyOf('x'), 'x')
})

test('one string may list several URLs, separated by whitespace, commas or semicolons', () => {
  const where = (env, values) => address(connected(env, values).source.settings())
  const three = 'redis://a:1 redis://b:1 redis://c:1'

  for (const text of [three, three.replaceAll(' ', ',\n'), `"${three.replaceAll(' ', '; ')}"`]) {
    assert.equal(where({ DIST_LOCK_URL: text }), three)
    assert.equal(where({}, { url: [text] }), three)
  }
  const cluster = 'redis+cluster://a:1,b:2'
  assert.equal(where({ DIST_LOCK_URL: cluster }), cluster)
  assert.equal(where({}, { url: ['unix:///a place/redis.sock'] }), 'unix:///a place/redis.sock')
})

test('the username and password variables each override a URL from the environment', () => {
  const REDIS_URL = 'redis://bob:old@a'

  assert.deepEqual(credentials({ REDIS_URL }), ['bob', 'old'])
  assert.deepEqual(credentials({ REDIS_URL, DIST_LOCK_USERNAME: 'ada' }), ['ada', 'old'])
  assert.deepEqual(credentials({ REDIS_URL, DIST_LOCK_PASSWORD: 'new' }), ['bob', 'new'])
})

test('credentials in --url take precedence, and the variables fill in the rest', () => {
  const env = { DIST_LOCK_USERNAME: 'ada', DIST_LOCK_PASSWORD: 'of ada' }

  assert.deepEqual(credentials(env, 'redis://a'), ['ada', 'of ada'])
  assert.deepEqual(credentials(env, 'redis://ada@a'), ['ada', 'of ada'])
  assert.deepEqual(credentials(env, 'redis://:right@a'), [undefined, 'right'])
  assert.deepEqual(credentials(env, 'redis://bob:right@a'), ['bob', 'right'])
  assert.deepEqual(credentials({ DIST_LOCK_PASSWORD: 'of bob' }, 'redis://bob@a'), [
    'bob',
    'of bob',
  ])
})

test('the password of one user is not sent for another', async (t) => {
  const { url } = await startRedis(t, { password: 'hunter2' })
  const env = { DIST_LOCK_USERNAME: 'default', DIST_LOCK_PASSWORD: 'hunter2' }

  const own = await cliInProcess(['ls', '--url', url], env)
  const other = await cliInProcess(['ls', '--url', url.replace('//', '//bob@')], env)

  assert.equal(own.code, 0)
  assert.equal(other.code, 69)
  assert.match(other.stderr, /DIST_LOCK_USERNAME, .*--url .* user\.\n$/)
})

test('quotes around a password are sent, and mentioned if authentication fails', async (t) => {
  const { url } = await startRedis(t, { password: '"hunter2"' })

  const right = await cliInProcess(['ls', '--url', url], { DIST_LOCK_PASSWORD: '"hunter2"\n' })
  const wrong = await cliInProcess(['ls', '--url', url], { DIST_LOCK_PASSWORD: "'hunter2'" })

  assert.equal(right.code, 0)
  assert.equal(wrong.code, 69)
  assert.match(wrong.stderr, /DIST_LOCK_PASSWORD.* quotes or whitespace/)
})

test('an invalid URL is reported with the option or variable that it came from', async () => {
  const env = { DIST_LOCK_URL: 'localhost:6379' }

  const variable = await cliInProcess(['ls'], env)
  const option = await cliInProcess(['ls', '--url', 'localhost:6379'], env)

  assert.match(variable.stderr, /^dist-lock: Expected DIST_LOCK_URL to be like .* as in redis:/)
  assert.match(option.stderr, /^dist-lock: Expected --url to be like .* as in redis:/)
  const database = await cliInProcess(['ls'], { REDIS_URL: 'redis://a/x' })
  assert.match(database.stderr, /^dist-lock: Expected `db` in REDIS_URL to be /)
})

test('incompatible options are a usage error before anything runs', async () => {
  const args = ['run', '--url', 'memory:', '--min-replicas', '1', 'a', '--', 'true']

  const { code, stderr } = await cliInProcess(args)

  assert.equal(code, 64)
  assert.match(stderr, /^dist-lock: --min-replicas .*replicas/)
})

test('a NOPERM error lists the required ACL permissions', async (t) => {
  const { url } = await startRedis(t, { users: { ada: 'on >hunter2 ~* &* +ping' } })
  const env = { DIST_LOCK_USERNAME: 'ada', DIST_LOCK_PASSWORD: 'hunter2' }

  const { code, stderr } = await cliInProcess(['show', '--url', url, '--prefix', 'app:', 'a'], env)

  assert.equal(code, 69)
  assert.match(stderr, /NOPERM.*\n.* ~app:\* ~dist-lock:\* .* \+hmget /)
})

test('the hint for an unreachable server mentions that the default URL was used', () => {
  const error = { code: 'ERR_LOCK_UNREACHABLE' }

  assert.match(hintFor(error, {}), /default.*--url.*DIST_LOCK_URL.*REDIS_URL/)
  assert.equal(hintFor(error, { url: ['redis://a'] }), undefined)
})

test('--cacert replaces the trusted CAs', async (t) => {
  const { ca, otherCa, server } = certificates()
  const redis = await startRedis(t, { tls: { certificate: server, authClients: 'no' } })
  const ls = ['ls', '--url', `rediss://127.0.0.1:${redis.tlsPort}`, '--cacert']

  const right = await cli(t, [...ls, ca.certFile])
  const other = await cli(t, [...ls, otherCa.certFile], { NODE_EXTRA_CA_CERTS: ca.certFile })
  const empty = await cli(t, [...ls, '/dev/null'])

  assert.deepEqual([right.code, other.code, empty.code], [0, 69, 64])
  assert.match(other.stderr, /not trusted.* as --cacert, or/)
  assert.match(empty.stderr, /^dist-lock: Expected --cacert to be PEM/)
})

test('--cacert, --cert and --key say what is wrong with a file that is not PEM', async (t) => {
  const { client } = certificates()
  const contents = {
    'it is empty': '',
    'it is DER': new X509Certificate(client.cert).raw,
    'it has no -----BEGIN line': 'Not Found',
  }
  const file = `${client.certFile}.wrong`
  const flags = [
    ['--cacert', file],
    ['--cert', file, '--key', client.keyFile],
    ['--cert', client.certFile, '--key', file],
  ]

  for (const [reason, content] of Object.entries(contents)) {
    fs.writeFileSync(file, content)
    const ls = (args) => cli(t, ['ls', '--url', 'rediss://127.0.0.1:1', ...args])
    for (const { code, stderr } of await Promise.all(flags.map(ls))) {
      assert.ok(code === 64 && stderr.includes(reason), stderr)
      assert.doesNotMatch(stderr, /file names/)
    }
  }
})

test('--cacert needs a TLS URL and a readable file', () => {
  const connect = (url) => () => connected({}, { url: [url], cacert: 'no-such-file' })

  assert.throws(connect('redis://a:1'), /Expected a URL with TLS.* for --cacert$/)
  assert.throws(connect('rediss://a:1'), /Expected --cacert to be a readable file/)
})

test('--cert and --key provide the client certificate', async (t) => {
  const { ca, server, client } = certificates()
  const redis = await startRedis(t, { tls: { certificate: server, authClients: 'yes' } })
  const env = { NODE_EXTRA_CA_CERTS: ca.certFile }
  const ls = (...args) =>
    cli(t, ['ls', '--url', `rediss://127.0.0.1:${redis.tlsPort}`, ...args], env)
  const cert = ['--cert', client.certFile]

  const [without, half, missing, swapped, right] = [
    await ls(),
    await ls(...cert),
    await ls(...cert, '--key', 'no-such-file'),
    await ls('--cert', client.keyFile, '--key', client.certFile),
    await ls(...cert, '--key', client.keyFile),
  ]

  assert.match(without.stderr, /client certificate.* --cert and --key/)
  assert.match(swapped.stderr, /^dist-lock: Expected --cert to be a certificate in PEM/)
  assert.match(half.stderr, /^dist-lock: Expected both --cert and --key\n/)
  assert.match(missing.stderr, /^dist-lock: Expected --key to be a readable file/)
  assert.deepEqual([without.code, half.code, missing.code], [69, 64, 64])
  assert.deepEqual([right.code, right.stderr], [0, ''])
})

test('a key read from a pipe is reused for several servers and for the error hint', async (t) => {
  const { ca, server, client } = certificates()
  const options = { password: 'hunter2', tls: { certificate: server, authClients: 'yes' } }
  const servers = await Promise.all([startRedis(t, options), startRedis(t, options)])
  const DIST_LOCK_URL = servers.map(({ tlsPort }) => `rediss://127.0.0.1:${tlsPort}`).join(' ')
  const env = { ...process.env, NODE_EXTRA_CA_CERTS: ca.certFile, DIST_LOCK_URL }
  const script = 'cat "$0" | "$@" --key /dev/stdin'
  const ls = [process.execPath, PROGRAM, 'ls']
  const args = ['-c', script, client.keyFile, ...ls, '--cert', client.certFile]

  const { code, message } = await new Promise((resolve) => execFile('sh', args, { env }, resolve))

  assert.equal(code, 69)
  assert.match(message, /^The password for .* is read from DIST_LOCK_PASSWORD/m)
})

test('a client certificate without a TLS URL is a usage error', () => {
  const values = { url: ['redis://a:1'], cert: 'a file', key: 'another' }

  assert.throws(() => connected({}, values), /^Error: Expected a URL with TLS, such as rediss:/)
})

test('with Redlock, run reports a busy lock if one node holds it and another is down', async (t) => {
  const servers = await Promise.all([startRedis(t), startRedis(t), startRedis(t)])
  await servers[0].command('HSET', 'lock:a', 'id', 'x')
  await servers[2].stop()
  const urls = servers.map(({ url }) => url).join(' ')
  const options = ['--url', urls, '--wait', '0', '--connect-timeout', '1900ms']

  const { code } = await cli(t, ['run', ...options, 'a', '--', 'true'])

  assert.equal(code, 75)
})

test('with Redlock, run connects to a slow node that the quorum needs before acquiring', async (t) => {
  const [left, near, far] = await Promise.all([startRedis(t), startRedis(t), startRedis(t)])
  await left.command('HSET', 'lock:a', 'id', 'x')
  const proxy = await startProxy(t, far)
  const monitor = await near.monitor()
  t.after(() => monitor.stop())
  // Longer than the per-node timeout of an attempt.
  const meanwhile = once(proxy, 'request')
    .then(() => sleep(800))
    .then(() => monitor.lines())
    .then(String)
  proxy.delay.reply = meanwhile
  const urls = [left, near, proxy].map(({ url }) => url).join(' ')

  const { code } = await cli(t, ['run', '--url', urls, '--wait', '0', 'a', '--', 'true'])

  assert.doesNotMatch(await meanwhile, /SET" "lock:a"/)
  assert.equal(code, 0)
})

test('a run that fails for lack of replicas leaves no lock behind', async (t) => {
  const redis = await startRedis(t)
  const options = ['--url', redis.url, '--min-replicas', '1', '--wait', '500ms']

  const { code } = await cli(t, ['run', ...options, 'a', '--', 'true'])

  assert.deepEqual([code, await redis.lockKeys()], [69, []])
})

test('a Cluster that is down costs only one connect timeout', async (t) => {
  const { host, port } = await startRedis(t, { cluster: true })
  const where = ['--url', `redis+cluster://${host}:${port}`, '--connect-timeout', '6s']
  const began = performance.now()

  const ends = await Promise.all([
    cli(t, ['run', ...where, 'a', '--', 'true']),
    cli(t, ['doctor', ...where]),
  ])

  assert.deepEqual(
    ends.map(({ code }) => code),
    [69, 69],
  )
  assert.ok(performance.now() - began < 12_000)
})
