'use strict'

// Each property of a certificate, at each level of a chain, has the same effect on trust as in Node.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, describe, test } = require('node:test')

const distLock = require('../..')
const { EXPIRED, issue } = require('../support/certificates.js')
const { sharedRedis } = require('../support/redis.js')
const { nodeCanConnect, startTlsProxy } = require('../support/tls.js')

const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-tls-'))
after(() => fs.rmSync(dir, { recursive: true, force: true }))

const redis = sharedRedis()

const HOST = 'redis.inside.test'
const UUID_OID = '2.25.329800735698586629295641978511506172918'

// A certificate is described by its extensions, and by the other options of `issue`.
const ROOT = { subject: '/CN=root', basicConstraints: 'CA:TRUE', subjectKeyIdentifier: 'hash' }
const INTERMEDIATE = { ...ROOT, subject: '/CN=intermediate' }
const V1 = { subject: `/O=Inside/CN=${HOST}/emailAddress=ops@inside.test` }
const COMMON_NAME_ONLY = { ...V1, basicConstraints: 'CA:FALSE' }
const SERVER = { ...V1, subjectAltName: `DNS:${HOST},IP:10.1.2.3,URI:spiffe://inside.test/redis` }
const CA_FLAGGED = { ...SERVER, basicConstraints: 'CA:TRUE' }

/** The directory names that constraints refer to. */
const SECTIONS = ['[inside]', 'O=INSIDE', '[outside]', 'O=Outside']

// Each subject keeps its key, so a certificate fits every variant of its issuer and is issued once.
const keys = new Map()
const issued = new Map()

function certificateOf(description, issuer) {
  const id = JSON.stringify([description, issuer?.subject, issuer?.keyName])
  if (issued.has(id)) return issued.get(id)
  const { subject, validity, args, keyName = subject, ...extensions } = description
  const lines = Object.entries(extensions).flatMap(([name, value]) =>
    value ? `${name}=${value}` : [],
  )
  const by = issuer && certificateOf({ ...ROOT, subject: issuer.subject, keyName: issuer.keyName })
  const certificate = issue(dir, String(issued.size), {
    ...{ by, subject, validity, args, key: keys.get(keyName) },
    extensions: lines.length > 0 ? [...lines, ...SECTIONS] : undefined,
  })
  keys.set(keyName, ['-key', certificate.keyFile])
  issued.set(id, certificate)
  return certificate
}

/** Connects with Node and with dist-lock. `chain` runs from the trusted certificate to the server's. */
async function verdictsOn(t, chain, servername = HOST) {
  const [anchor, ...rest] = chain.map((one, level) => certificateOf(one, chain[level - 1]))
  const shown = rest.length > 0 ? rest.reverse() : [anchor]
  const cert = shown.map((one) => one.cert).join('')
  const address = await startTlsProxy(t, redis, { cert, key: shown[0].key })
  const tls = { ca: anchor.cert, servername }
  const locks = distLock({ ...address, tls }, { connectTimeout: 10_000 })
  const [node, error] = await Promise.all([
    nodeCanConnect({ ...address, ...tls }),
    locks.acquire(t.name).then(
      () => undefined,
      (error) => error,
    ),
  ])
  await locks.close()
  return { node, ours: !error, message: error?.message }
}

/** Each level returns a chain that has the property at that level. */
const ABOVE_ORDINARY_SERVERS = {
  'a root': (property) => [{ ...ROOT, ...property }, SERVER],
  'a root above an intermediate': (property) => [{ ...ROOT, ...property }, INTERMEDIATE, SERVER],
  'an intermediate': (property) => [ROOT, { ...INTERMEDIATE, ...property }, SERVER],
}
const ABOVE_COMMON_NAMES = {
  'a root above a common name': (property) => [{ ...ROOT, ...property }, COMMON_NAME_ONLY],
  'an intermediate above a common name': (property) => [
    ROOT,
    { ...INTERMEDIATE, ...property },
    COMMON_NAME_ONLY,
  ],
}
const DIRECT_ISSUERS = {
  'the CA of a version 1 certificate': (property) => [{ ...ROOT, ...property }, V1],
  'the CA of a CA-flagged certificate': (property) => [{ ...ROOT, ...property }, CA_FLAGGED],
}
const SERVERS = {
  'a server certificate': (property) => [ROOT, { ...SERVER, ...property }],
  'a CA-flagged certificate': (property) => [ROOT, { ...CA_FLAGGED, ...property }],
  'a self-signed certificate': (property) => [{ ...CA_FLAGGED, ...property }],
}
const ALL_LEVELS = { ...ABOVE_ORDINARY_SERVERS, ...DIRECT_ISSUERS, ...SERVERS }

const each = (name, ...values) => values.map((value) => ({ [name]: value }))
const subtrees = (...bases) =>
  bases.flatMap((base) => each('nameConstraints', `permitted;${base}`, `excluded;${base}`))

const TABLE = [
  {
    levels: ALL_LEVELS,
    properties: [
      ...each('keyUsage', 'keyCertSign', 'digitalSignature'),
      ...each('extendedKeyUsage', `serverAuth,${UUID_OID}`, 'clientAuth', 'anyExtendedKeyUsage'),
      ...each('nsCertType', 'server', 'client', 'sslCA'),
      ...each('basicConstraints', 'CA:FALSE', 'CA:TRUE,pathlen:0', 'CA:TRUE,pathlen:1'),
      ...each(UUID_OID, 'ASN1:NULL', 'critical,ASN1:NULL'),
      ...each('validity', EXPIRED, ['20200101000000Z', '99991231235959Z']),
      { basicConstraints: null, keyUsage: 'keyCertSign,digitalSignature' },
      { basicConstraints: null, nsCertType: 'sslCA' },
      { basicConstraints: null, nsCertType: 'emailCA' },
      { basicConstraints: 'DER:3003010100' }, // an explicit FALSE
      { keyUsage: 'DER:03020185' }, // an unused bit is set
      { nsCertType: 'DER:0303004400' }, // a trailing zero byte
      { args: ['-set_serial', `-0x${'7f'.repeat(24)}`] },
    ],
  },
  {
    levels: { ...ALL_LEVELS, ...ABOVE_COMMON_NAMES },
    properties: subtrees(
      'DNS:inside.test',
      'DNS:side.test',
      'IP:10.0.0.0/255.0.0.0',
      'email:inside.test',
    ),
  },
  {
    levels: DIRECT_ISSUERS,
    properties: [
      ...subtrees('DNS:.INSIDE.test', `DNS:${HOST}`, `DNS:.${HOST}`),
      ...subtrees('IP:10.0.0.0/255.255.0.0', 'IP:::/::', 'dirName:inside', 'dirName:outside'),
      ...subtrees('email:.test', 'email:dev@inside.test', 'URI:inside.test', 'URI:test'),
      { nameConstraints: 'permitted;DNS:outside.test,permitted;DNS:inside.test' },
      { nameConstraints: `permitted;DNS:inside.test,excluded;DNS:${HOST}` },
      { nameConstraints: 'DER:3004a1020500' }, // a malformed subtree
      { extendedKeyUsage: 'DER:0500' }, // not a list
      { basicConstraints: 'DER:3003010101' }, // TRUE in BER
      { extendedKeyUsage: 'msSGC' },
      { certificatePolicies: 'critical,1.2.3' },
      { validity: ['19600101000000Z', '20990101000000Z'] },
    ],
  },
]

describe('certificate properties', { concurrency: 8 }, () => {
  for (const { levels, properties } of TABLE) {
    for (const property of properties) {
      for (const [level, chainWith] of Object.entries(levels)) {
        test(`${JSON.stringify(property)} in ${level} has the same effect as in Node`, async (t) => {
          const { node, ours, message } = await verdictsOn(t, chainWith(property))

          assert.equal(ours, node, message)
          if (!ours) assert.match(message, /certificate|alert HandshakeFailure/)
        })
      }
    }
  }
})

const CONSTRAINED = { ...ROOT, nameConstraints: 'critical,permitted;DNS:inside.test' }
const NO_INTERMEDIATES = { ...ROOT, basicConstraints: 'CA:TRUE,pathlen:0' }
/** Distinguishes two issuers with the same subject. OpenSSL 4 no longer adds it by default. */
const KEY_ID = { authorityKeyIdentifier: 'keyid:always' }

for (const [what, { chain, host, refusal }] of Object.entries({
  'no restrictions': { chain: [ROOT, INTERMEDIATE, SERVER] },
  'only version 1 certificates': { chain: [{ subject: ROOT.subject }, V1] },
  'a self-signed version 1 certificate': { chain: [V1] },
  'a self-issued intermediate beyond pathlen': {
    chain: [NO_INTERMEDIATES, { ...ROOT, ...KEY_ID, keyName: 'next' }, { ...SERVER, ...KEY_ID }],
  },
  'a common name that is not a domain': {
    chain: [CONSTRAINED, { subject: '/CN=redis' }],
    host: 'redis',
  },
  'a forbidden common name beside a DNS name': {
    chain: [CONSTRAINED, { ...SERVER, subject: '/CN=outside.test' }],
  },
  'a forbidden second common name': {
    chain: [CONSTRAINED, { subject: `/CN=${HOST}/CN=outside.test` }],
    refusal: /name constraints/,
  },
  'a forbidden URI': {
    chain: [{ ...ROOT, nameConstraints: 'permitted;URI:outside.test' }, SERVER],
    refusal: /outside the name constraints/,
  },
  'a common name that ends in two dots': {
    chain: [CONSTRAINED, { subject: '/CN=outside.test..' }],
    host: 'outside.test',
    refusal: /not for outside\.test/,
  },
  'a common name beside an undecodable DNS name': {
    chain: [ROOT, { ...V1, subjectAltName: 'DER:30038201ff' }],
    refusal: /not for redis/,
  },
  'an undecodable name of an unconstrained type': {
    chain: [CONSTRAINED, { ...V1, subjectAltName: 'DER:30038101ff' }],
  },
  'a proxy certificate': {
    chain: [ROOT, { ...COMMON_NAME_ONLY, proxyCertInfo: 'language:id-ppl-anyLanguage' }],
    refusal: /extension/,
  },
  'too many intermediates': { chain: [NO_INTERMEDIATES, INTERMEDIATE, SERVER], refusal: /pathlen/ },
  'a CA for clients': {
    chain: [{ ...ROOT, extendedKeyUsage: 'clientAuth' }, SERVER],
    refusal: /extendedKeyUsage/,
  },
})) {
  test(`as in Node, a chain with ${what} is ${refusal ? 'refused' : 'trusted'}`, async (t) => {
    const { node, ours, message } = await verdictsOn(t, chain, host)

    assert.deepEqual({ node, ours }, { node: !refusal, ours: !refusal })
    if (refusal) assert.match(message, refusal)
  })
}

for (const [what, [chain, reason]] of Object.entries({
  'a version 1 certificate below an intermediate': [[ROOT, INTERMEDIATE, V1], /version 1/],
  'a CA-flagged certificate below an intermediate': [[ROOT, INTERMEDIATE, CA_FLAGGED], /CA:FALSE/],
  'a URI constraint': [
    [{ ...ROOT, nameConstraints: 'permitted;URI:inside.test' }, SERVER],
    /constraint that is not supported/,
  ],
  'a directory name constraint': [
    [ROOT, { ...INTERMEDIATE, nameConstraints: 'permitted;dirName:inside' }, SERVER],
    /constraint that is not supported/,
  ],
})) {
  test(`unlike in Node, ${what} is refused, and the error says so`, async (t) => {
    const { node, ours, message } = await verdictsOn(t, chain)

    assert.deepEqual({ node, ours }, { node: true, ours: false })
    assert.match(message, reason)
  })
}
