'use strict'

// Passwords and keys in every place where somebody may put one, right or wrong: no error and no warning shows them.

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
const chance = new Random(1)
const LIMITS = { connectTimeout: 300, commandTimeout: 300 }

const redis = sharedRedis({ password: 'another' })

/** All that was thrown, warned of or published since the last look. */
let outputs = []
const note = (value) => outputs.push(outputOf(value))
process.on('warning', note)
diagnostics.subscribe('dist-lock:connection', note)

afterEach(() => {
  assert.ok(outputs.length > 0, 'nothing went wrong')
  for (const secret of SECRETS) {
    const output = outputs.find((output) => leaksSecret(output, secret))
    assert.equal(output, undefined, `this shows ${JSON.stringify(secret.text)}`)
  }
  outputs = []
})

/** Returns what a call does, and notes its error. */
async function attempt(call) {
  try {
    return await call()
  } catch (error) {
    note(error)
  }
}

/** Reads a source, and connects if it leads to our server and nowhere else. */
async function use(source) {
  const settings = await attempt(() => toSource(source).settings())
  if (!settings || settings.memory !== undefined) return
  const { addresses } = settings.cluster ?? settings.sentinels ?? { addresses: [settings] }
  if (addresses.some(({ host, port }) => host !== '127.0.0.1' || port !== redis.port)) return
  // Callers of one lock stand in line, and would be refused one after the other.
  await attempt(() => distLock(source, LIMITS).acquire(`lock ${++used}`))
}

let used = 0

/** Ways to write a URL, right and wrong. */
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
  // The name of the user and the beginning of the password look like an address.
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

/** The secret in something that people may pass where something else belongs. */
function disguised({ text }) {
  return chance.oneOf([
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
      wrong.push(chance.oneOf([settings, { socket: settings }, { cluster: [settings] }, sentinels]))
    }
    return wrong
  })

  await Promise.all(sources.map(use))
})

const OF_TLS = [
  ...['ca', 'cert', 'key', 'passphrase', 'pfx', 'servername', 'ciphers', 'minVersion', 'host'],
  ...['rejectUnauthorized', 'checkServerIdentity', 'secureContext', 'unknown'],
]

test('a secret in place of any TLS option, and a private key that is damaged, is not shown', async () => {
  const { cert, key } = certificates().client
  const pem = (kind, text, end) => `-----BEGIN ${kind}-----${end}${text}${end}-----END ${kind}-----`
  const kinds = ['PRIVATE KEY', 'ENCRYPTED PRIVATE KEY', 'RSA PRIVATE KEY', 'CERTIFICATE']
  const sources = SECRETS.flatMap((secret) =>
    OF_TLS.map((name) => {
      const damaged = pem(chance.oneOf(kinds), secret.text, chance.oneOf(['\n', '\\n', ' ', '']))
      const value = chance.oneOf([disguised(secret), damaged, Buffer.from(damaged)])
      const tls = { ...chance.oneOf([{}, { cert, key }]), [name]: value }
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
      // The prefix is a part of each lock's key, and no secret.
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
