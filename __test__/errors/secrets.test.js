'use strict'

// No error or warning reveals a password or key, wherever a user puts it, correctly or not.

const assert = require('node:assert/strict')
const diagnostics = require('node:diagnostics_channel')
const { afterEach, test } = require('node:test')
const distLock = require('../..')
const { DEFAULTS } = require('../../lib/config/options.js')
const { toSource } = require('../../lib/config/source.js')
const { certificates } = require('../support/certificates.js')
const { Random } = require('../faults/random.js')
const { sharedRedis } = require('../support/redis.js')
const { outputOf, secrets, leaksSecret } = require('../support/secrets.js')

const SECRETS = secrets(1)
const random = new Random(1)
const LIMITS = { connectTimeout: 300, commandTimeout: 300 }

const redis = sharedRedis({ password: 'another' })

/** Everything that was thrown, emitted as a warning or published during the current test. */
let outputs = []
const record = (value) => outputs.push(outputOf(value))
process.on('warning', record)
diagnostics.subscribe('dist-lock:connection', record)

afterEach(() => {
  assert.ok(outputs.length > 0, 'no error was recorded')
  for (const secret of SECRETS) {
    const output = outputs.find((output) => leaksSecret(output, secret))
    assert.equal(output, undefined, `this shows ${JSON.stringify(secret.text)}`)
  }
  outputs = []
})

/** Returns the result of a call, or records its error. */
async function attempt(call) {
  try {
    return await call()
  } catch (error) {
    record(error)
  }
}

/** Parses a source, and connects only if all its addresses are those of the test server. */
async function use(source) {
  const settings = await attempt(() => toSource(source).settings())
  if (!settings || settings.memory !== undefined) return
  const { addresses } = settings.cluster ?? settings.sentinels ?? { addresses: [settings] }
  if (addresses.some(({ host, port }) => host !== '127.0.0.1' || port !== redis.port)) return
  // Unique names, because callers of one lock share a local queue and would fail sequentially.
  await attempt(() => distLock(source, LIMITS).acquire(`lock ${++used}`))
}

let used = 0

/** Valid and malformed URLs. */
const URLS = [
  (secret, at) => `redis://:${secret}@${at}`,
  (secret, at) => `redis://${secret}@${at}`,
  (secret, at) => `redis://ada:${encodeURIComponent(secret)}@${at}/1`,
  (secret, at) => `redis://${at}/${secret}`,
  (secret, at) => `redis://${at}/0?db=${secret}`,
  (secret, at) => `redis://${at}/0?password=${secret}`,
  (secret, at) => `redis://${at}/0?${secret}`,
  (secret, at) => `redis://${at}/0#${secret}`,
  (secret, at) => `redis://${at}?family=${secret}`,
  // The user name and the start of the password look like an address.
  (secret, at) => `redis://${at}/${secret}@${at}`,
  (secret, at) => `redis://${at}?${secret}@${at}`,
  (secret, at) => `redis://${at}?a=${secret}@${at}`,
  (secret) => `redis://:${secret}`,
  (secret) => `redis://ada:${secret}@/0`,
  (secret, at) => `ada:${secret}@${at}`,
  (secret, at) => `${secret}:${secret}@${at}`,
  (secret, at) => `redis:${secret}@${at}`,
  (secret, at) => `http://:${secret}@${at}`,
  (secret, at) => `redis+cluster://:${secret}@${at},${at}`,
  (secret, at) => `redis+sentinel://:${secret}@${at}?name=m`,
  (secret, at) => `redis+sentinel://${at}?name=m&sentinelPassword=${secret}`,
  (secret, at) => `redis+sentinel://${at}?name=m&${secret}`,
  (secret) => `unix://${secret}`,
  (secret, at) => `redis://:x@${at} redis://:${secret}@${at}`,
  (secret) => secret,
]

test('a secret in a URL is not shown', async () => {
  const at = `127.0.0.1:${redis.port}`
  const urls = SECRETS.flatMap(({ text }) => URLS.map((url) => url(text, at)))

  await Promise.all(urls.map(use))
})

/** Wraps a secret in a random value of the wrong type or shape. */
function disguised({ text }) {
  return random.oneOf([
    text,
    [text],
    { host: '127.0.0.1', port: text },
    Buffer.from(text),
    Symbol(text),
    () => text,
    () => ({ username: { text }, password: Buffer.from(text) }),
    `redis://:${text}@127.0.0.1`,
  ])
}

const SETTINGS = [
  ...['port', 'family', 'cluster', 'db', 'username', 'password', 'credentials', 'tls', 'natMap'],
  ...['sentinels', 'sentinelUsername', 'sentinelPassword', 'sentinelTLS', 'url', 'socket'],
  ...['database', 'credentialsProvider', 'user', 'rootNodes', 'defaults', 'role', 'unknown'],
]

test('a secret in place of any setting is not shown', async () => {
  const server = { host: '127.0.0.1', port: redis.port }
  const sources = SECRETS.flatMap((secret) => {
    const url = `redis://:${secret.text}@127.0.0.1`
    const wrong = [{ host: url }, { path: url }, { socket: { host: url } }]
    for (const name of [...SETTINGS, ...SETTINGS, secret.text]) {
      const settings = { ...server, [name]: disguised(secret) }
      const sentinels = { sentinels: [settings], name: 'm' }
      wrong.push(random.oneOf([settings, { socket: settings }, { cluster: [settings] }, sentinels]))
    }
    return wrong
  })

  await Promise.all(sources.map(use))
})

const TLS_OPTIONS = [
  ...['ca', 'cert', 'key', 'passphrase', 'pfx', 'servername', 'ciphers', 'minVersion', 'host'],
  ...['rejectUnauthorized', 'checkServerIdentity', 'secureContext', 'unknown'],
]

test('a secret in place of any TLS option, or in a damaged private key, is not shown', async () => {
  const { cert, key } = certificates().client
  const pem = (kind, text, end) => `-----BEGIN ${kind}-----${end}${text}${end}-----END ${kind}-----`
  const kinds = ['PRIVATE KEY', 'ENCRYPTED PRIVATE KEY', 'RSA PRIVATE KEY', 'CERTIFICATE']
  const sources = SECRETS.flatMap((secret) =>
    TLS_OPTIONS.map((name) => {
      const damaged = pem(random.oneOf(kinds), secret.text, random.oneOf(['\n', '\\n', ' ', '']))
      const value = random.oneOf([disguised(secret), damaged, Buffer.from(damaged)])
      const tls = { ...random.oneOf([{}, { cert, key }]), [name]: value }
      return { host: '127.0.0.1', port: redis.port, tls }
    }),
  )

  await Promise.all(sources.map(use))
})

test('a secret in place of any option is not shown', async () => {
  const locks = distLock('memory:')
  const names = [...Object.keys(DEFAULTS), 'timeout', 'signal', 'mode', 'permits', 'inTurn']
  for (const secret of SECRETS) {
    for (const name of [...names, secret.text]) {
      // The prefix is part of every key, so it is not a secret.
      if (name === 'keyPrefix') continue
      const options = { [name]: disguised(secret) }
      await attempt(() => distLock('memory:', { maxRetries: 0, ...options }).acquire('a'))
      await attempt(() => locks.acquire('a', { maxRetries: 0, ...options }))
      await attempt(() => locks.request('a', { ifAvailable: true, ...options }, () => {}))
    }
    await attempt(() => distLock('memory:', disguised(secret)))
    await attempt(() => locks.acquire(['a', disguised(secret)], { timeout: 0 }))
    await attempt(() => locks.extendLock('a', 'id', disguised(secret)))
  }
})
