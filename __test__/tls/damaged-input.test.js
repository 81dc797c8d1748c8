'use strict'

// Whatever `ca`, `cert`, `key` or `pfx` contains, it is accepted, or refused with a TypeError that
// names the option and quotes none of it.
//
// `SEEDS=1000` runs that many new seeds for each file. Each run generates its own keys, so a
// failure prints the damaged file.
//
// Known limit: as in Node, an encrypted key or a `pfx` takes as long as its iteration count says.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const { test } = require('node:test')
const { rootCertificates } = require('node:tls')
const vm = require('node:vm')

const distLock = require('../..')
const { issuersOf } = require('../../lib/config/tls/chain.js')
const { elements, octets } = require('../../lib/config/tls/der.js')
const { Random, seeds } = require('../faults/random.js')
const { certificates } = require('../support/certificates.js')
const { cli } = require('../support/cli.js')
const { sharedRedis } = require('../support/redis.js')
const { outputOf } = require('../support/secrets.js')
const { damageBytes, derOf, lengthenEach, withDer } = require('./damaged-input/damage.js')
const { FILES, clients, nestedPkcs12, pkcs12 } = require('./damaged-input/files.js')

const DEFAULT_SEEDS = 12

/** The files that are refused even without damage. */
const UNSUPPORTED = /P-521|Ed448|RSA-PSS|explicit/

const { ca, otherCa, client } = certificates()

const redis = sharedRedis({ tls: { authClients: 'yes' } })

const managerWith = (tls) => distLock({ host: redis.host, port: redis.tlsPort, tls })

/** Sends one request over a new connection. Resolves with the error, if there is one. */
async function errorWith(tls) {
  let locks
  try {
    locks = managerWith(tls)
    await locks.getAcquiredLock('a')
  } catch (error) {
    return error
  } finally {
    await locks?.close()
  }
}

/** Whether an error shows nine or more consecutive bytes of a file, as PEM text or in hex. */
function quotes(error, file) {
  const output = outputOf(error)
  const parts = ['base64', 'hex'].flatMap(
    (name) => derOf(file).toString(name).match(/.{12}/g) ?? [],
  )
  return parts.some((part) => output.includes(part))
}

for (const [name, { option, content, options }] of Object.entries(FILES)) {
  test(`if ${name} is damaged, it is accepted, or the error names ${option}`, async () => {
    if (!UNSUPPORTED.test(name)) assert.ifError(await errorWith(options(content)))
    const lengthened = lengthenEach(content, 1)
    const damaged = Array.from(seeds(DEFAULT_SEEDS), (seed) => new Random(seed)).flatMap(
      (random) => [random.oneOf(lengthened), damageBytes(content, random)],
    )

    for (const file of damaged) {
      const error = await errorWith(options(file))

      if (!error) continue
      const seen = `${error.stack}\nfor this file, in base64:\n${Buffer.from(file).toString('base64')}`
      assert.ok(!quotes(error, content), seen)
      // The file was accepted, and then the handshake failed.
      if (error instanceof distLock.LockError) continue
      assert.ok(error instanceof TypeError && error.message.includes(`\`${option}\``), seen)
    }
  })
}

/** A copy of a file in which the private number of the P-256 key starts with another byte. */
function withLongerKey(file, byte = 1) {
  // Version 1, and an octet string of 33 bytes.
  const start = Buffer.from('0201010421', 'hex')
  return lengthenEach(file, byte).find((copy) => derOf(copy).includes(start))
}

function withLastByteChanged(file) {
  const der = derOf(file)
  der[der.length - 1] ^= 1
  return withDer(file, der)
}

const trusted = FILES['a CA with trust settings'].content
const withCutSettings = withDer(
  trusted,
  Buffer.concat([derOf(ca.cert), Buffer.of(0x30, 0, 0xa0, 20)]),
)
const padded = rootCertificates.find((pem) => pem.includes('=\n-')).trim()
const cut = otherCa.cert.slice(0, 200)

for (const [name, [tls, message]] of Object.entries({
  'an EC key that is too long': [
    { cert: client.cert, key: withLongerKey(client.key) },
    /`key`.*damaged/,
  ],
  'an RSA key with a wrong byte': [
    { cert: clients.RSA.cert, key: withLastByteChanged(clients.RSA.key) },
    /`key`.*damaged/,
  ],
  'a pfx with an EC key that is too long': [
    { pfx: withLongerKey(pkcs12(client)) },
    /`pfx`.*damaged/,
  ],
  'a pfx with a P-521 key': [{ pfx: pkcs12(clients['P-521']) }, /`pfx`.*not supported.*P-384/],
  'a pfx with bags that are nested 100 deep': [
    { pfx: nestedPkcs12(client, 100) },
    /`pfx`.*damaged/,
  ],
  'a CA with cut trust settings': [{ ca: withCutSettings }, /`ca`.*damaged/],
})) {
  test(`distLock() refuses ${name}, with the reason`, () => {
    assert.throws(() => managerWith(tls), { name: 'TypeError', message })
  })
}

for (const [name, tls] of Object.entries({
  'a key with a leading zero': { key: withLongerKey(client.key, 0) },
  'a damaged key before the right one': { key: [withLastByteChanged(clients.RSA.key), client.key] },
  'a ca that ends in a cut certificate': { ca: ca.cert + cut },
  'a ca whose last END is not on a line of its own': { ca: ca.cert + padded.replace('=\n-', '=-') },
  'a ca that ends in cut trust settings': { ca: ca.cert + withCutSettings },
  'a pfx that ends in a line break': {
    pfx: Buffer.concat([pkcs12(client), Buffer.from('\n')]),
    cert: undefined,
    key: undefined,
  },
  'a cert that ends in a cut certificate': { cert: client.cert + cut },
})) {
  test(`a client with ${name} connects`, async () => {
    assert.ifError(await errorWith({ ca: ca.cert, cert: client.cert, key: client.key, ...tls }))
  })
}

test('the command line exits with 64 for an EC key that is too long', async (t) => {
  const file = `${client.keyFile}.long`
  fs.writeFileSync(file, withLongerKey(client.key))
  const url = `rediss://${redis.host}:${redis.tlsPort}`

  const { code, stderr } = await cli(t, [
    'ls',
    '--url',
    url,
    '--cert',
    client.certFile,
    '--key',
    file,
  ])

  assert.equal(code, 64)
  assert.match(stderr, /^dist-lock: --key .*damaged/)
})

test('deeply nested segments of an octet string are refused', () => {
  const nested = (depth) =>
    elements(Buffer.from(`${'2480'.repeat(depth)}040107${'0000'.repeat(depth)}`, 'hex'))[0]

  assert.deepEqual(octets(nested(6)), Buffer.of(7))
  assert.throws(() => octets(nested(100)), RangeError)
})

test('copies of two CAs that have signed each other do not extend a chain without limit', () => {
  const copy = (subject, issuer) => ({ subject, checkIssued: (other) => other.subject === issuer })
  const known = Array.from({ length: 200 }, () => [copy('a', 'b'), copy('b', 'a')]).flat()

  assert.equal(issuersOf(copy('client', 'a'), known).length, 100)
})

const BEGIN = '-----BEGIN CERTIFICATE-----'

for (const [name, text] of Object.entries({
  'blank lines': BEGIN + '\n'.repeat(2e6),
  'BEGIN lines': `${BEGIN}\n`.repeat(2e5),
  'carriage returns': `${BEGIN}\n${'\r'.repeat(2e6)}x`,
  spaces: `${' '.repeat(2e6)}x`,
})) {
  test(`a long run of ${name} is refused without blocking the process`, () => {
    // `minVersion` stands for all options whose value an error describes.
    for (const option of ['ca', 'cert', 'key', 'minVersion']) {
      const create = () => managerWith({ cert: client.cert, key: client.key, [option]: text })

      // Linear time takes milliseconds, and quadratic time many minutes.
      assert.throws(() => vm.runInNewContext('create()', { create }, { timeout: 30_000 }), {
        name: 'TypeError',
        message: new RegExp(`\`${option}\``),
      })
    }
  })
}
