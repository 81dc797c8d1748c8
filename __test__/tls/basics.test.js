'use strict'

const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const net = require('node:net')
const os = require('node:os')
const path = require('node:path')
const { after, test } = require('node:test')

const distLock = require('../..')
const { certificates, signed } = require('../support/certificates.js')
const { assertLockError, failure } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')

const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-tls-'))
after(() => fs.rmSync(dir, { recursive: true, force: true }))

/** A certificate that signs itself, marked as an authority: what `openssl req -x509` makes. */
function selfSigned(
  name,
  { since = '20200101000000Z', until = '20500101000000Z', names = 'IP:127.0.0.1' } = {},
) {
  const file = (end) => path.join(dir, `${name}.${end}`)
  const [keyFile, certFile] = [file('key'), file('crt')]
  // `openssl req` cannot make one that has expired; `openssl ca` can, and wants a file for it.
  fs.writeFileSync(file('index'), '')
  fs.writeFileSync(
    file('cnf'),
    `[ca]
default_ca = this
[this]
database = ${file('index')}
new_certs_dir = ${dir}
rand_serial = yes
default_md = sha256
policy = any
x509_extensions = extensions
[any]
commonName = supplied
[extensions]
basicConstraints = critical,CA:TRUE
subjectAltName = ${names}
[req]
distinguished_name = any
`,
  )
  const key = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes']
  const config = ['-config', file('cnf')]
  const request = ['req', ...key, ...config, '-subj', '/CN=redis', '-keyout', keyFile]
  const sign = ['ca', '-selfsign', '-batch', ...config, '-keyfile', keyFile, '-in', file('csr')]
  const dates = ['-startdate', since, '-enddate', until]
  execFileSync('openssl', [...request, '-out', file('csr')], { stdio: 'ignore' })
  execFileSync('openssl', [...sign, ...dates, '-out', certFile, '-notext'], { stdio: 'ignore' })
  return { certFile, keyFile, cert: fs.readFileSync(certFile, 'utf8') }
}

/** Tries to get a lock from a server that shows `certificate`. */
async function acquireFrom(t, certificate, tls) {
  const redis = await startRedis(t, { tls: { certificate, authClients: 'no' } })
  const locks = distLock({ host: redis.host, port: redis.tlsPort, tls }, { connectTimeout: 10_000 })
  return locks.acquire('a')
}

test('a self-signed certificate is trusted when it is given as the authority', async (t) => {
  const certificate = selfSigned('given')

  assert.ok(await acquireFrom(t, certificate, { ca: certificate.cert }))
})

const TODAY = `and it is ${new Date().toISOString().slice(0, 10)} here`
const TO_TRUST = 'as `ca`, one of the TLS options, or name its file in NODE_EXTRA_CA_CERTS'
const PASS_IT = `pass the certificate of that authority ${TO_TRUST}`

/** Servers that are not trusted, and what is said of them. */
const refused = {
  'another certificate than the one given': () => ({
    certificate: selfSigned('shown'),
    ca: selfSigned('expected').cert,
    reason: `its certificate is self-signed and not trusted: pass it ${TO_TRUST}`,
  }),
  'a certificate for another host': () => {
    const certificate = selfSigned('elsewhere', { names: 'DNS:elsewhere.test' })
    const reason =
      'its certificate is for "elsewhere.test", not for 127.0.0.1: connect to a name it is for, or pass one as `servername`, one of the TLS options'
    return { certificate, ca: certificate.cert, reason }
  },
  'a certificate for another address': () => {
    const certificate = selfSigned('moved', { names: 'IP:10.0.0.1,IP:::1' })
    const reason =
      'its certificate is for "redis", "10.0.0.1", "::1", not for 127.0.0.1: connect to a name it is for, or pass one as `servername`, one of the TLS options'
    return { certificate, ca: certificate.cert, reason }
  },
  'a certificate that has the address as a name': () => {
    const certificate = selfSigned('misnamed', { names: 'DNS:127.0.0.1' })
    const reason =
      'its certificate has 127.0.0.1 only as a name: an address belongs into its subjectAltName, as IP:127.0.0.1'
    return { certificate, ca: certificate.cert, reason }
  },
  'a certificate for clients': () => {
    const { ca, client } = certificates()
    const reason = 'its certificate is not for servers: it lists other uses'
    return { certificate: client, ca: ca.cert, reason }
  },
  'an expired certificate': () => {
    const certificate = selfSigned('expired', { until: '20210101000000Z' })
    const reason = `its certificate expired on 2021-01-01, ${TODAY}: renew it`
    return { certificate, ca: certificate.cert, reason }
  },
  'a certificate of an authority that has expired': () => {
    const authority = selfSigned('outdated', { until: '20210101000000Z' })
    const certificate = signed(dir, 'current', authority, 'serverAuth', 'IP:127.0.0.1')
    const reason = `the certificate of its authority "redis", or of one above that, is not valid any more, or not yet, ${TODAY}`
    return { certificate, ca: authority.cert, reason }
  },
  'a certificate of an authority that was replaced by one of the same name': () => {
    const certificate = signed(dir, 'orphan', selfSigned('former'), 'serverAuth', 'IP:127.0.0.1')
    const reason =
      'its certificate, or that of an authority above it, is not signed by the authority that is trusted, but by ' +
      'another of the same name, or with a key or in a way that is too weak'
    return { certificate, ca: selfSigned('latter').cert, reason }
  },
  'a certificate that is not valid yet': () => {
    const certificate = selfSigned('early', { since: '20490101000000Z' })
    const reason = `its certificate is not valid before 2049-01-01, ${TODAY}: set the clocks`
    return { certificate, ca: certificate.cert, reason }
  },
  'a certificate of an unknown authority': () => ({
    certificate: certificates().server,
    ca: certificates().otherCa.cert,
    reason: `its certificate is signed by "dist-lock test ca", which is not trusted: ${PASS_IT}`,
  }),
  'a certificate no authority of the platform has signed': () => ({
    certificate: certificates().server,
    reason: `its certificate is signed by "dist-lock test ca", which is not trusted: ${PASS_IT}`,
  }),
}

for (const [what, make] of Object.entries(refused)) {
  test(`${what} is refused at once and never gives a lock`, async (t) => {
    const { certificate, ca, reason } = make()

    const error = await failure(acquireFrom(t, certificate, ca ? { ca } : {}), 1500)

    const details = { cause: /certificate/i, resource: 'a' }
    assertLockError(error, { code: 'ERR_LOCK_UNREACHABLE', ...details })
    assert.equal(error.message.replace(/:\d+:/, ':'), `cannot trust Redis: 127.0.0.1: ${reason}`)
  })
}

/** Clients that a server refuses, and what is said of it. */
const unwelcome = {
  'no certificate': {
    identity: () => ({}),
    reason: 'it wants a client certificate: pass the TLS options `cert` and `key`',
  },
  'a certificate of an authority it does not know': {
    identity: () => ({ cert: certificates().stranger.cert, key: certificates().stranger.key }),
    reason: 'it does not know the authority of our certificate, the TLS option `cert`',
  },
}

for (const version of ['TLSv1.2', 'TLSv1.3']) {
  const args = ['--tls-protocols', version]
  const { ca, client, server } = certificates()
  const start = (t, authClients) =>
    startRedis(t, { tls: { certificate: server, authClients }, args })
  const locksOf = ({ host, tlsPort }, tls) =>
    distLock({ host, port: tlsPort, tls: { ca: ca.cert, ...tls } }, { connectTimeout: 10_000 })

  test(`a server that speaks ${version} alone is spoken to`, async (t) => {
    const redis = await start(t, 'no')

    for (const tls of [{}, { minVersion: version }, { maxVersion: version }]) {
      assert.equal(await (await locksOf(redis, tls).acquire('a')).release(), true)
    }
  })

  test(`a server that speaks ${version} alone gives no lock to who speaks another`, async (t) => {
    const redis = await start(t, 'no')
    const tls = version === 'TLSv1.2' ? { minVersion: 'TLSv1.3' } : { maxVersion: 'TLSv1.2' }

    const error = await failure(locksOf(redis, tls).acquire('a'), 1500)

    assertLockError(error, { code: 'ERR_LOCK_UNREACHABLE', cause: /version/i, resource: 'a' })
    assert.match(error.message, /^Redis refuses the encrypted connection: /)
  })

  test(`a server that wants a certificate takes ours, over ${version}`, async (t) => {
    const { cert, key } = client
    const redis = await start(t, 'yes')

    assert.equal(await (await locksOf(redis, { cert, key }).acquire('a')).release(), true)
  })

  test(`a server that keeps no sessions lets us in again, over ${version}`, async (t) => {
    const redis = await startRedis(t, {
      tls: { certificate: server, authClients: 'yes' },
      args: [...args, '--tls-session-caching', 'no'],
    })
    const locks = locksOf(redis, { cert: client.cert, key: client.key })

    for (let connections = 0; connections < 3; connections++) {
      assert.equal(await (await locks.acquire('a')).release(), true)
      await redis.command('CLIENT', 'KILL', 'TYPE', 'normal')
    }
  })

  for (const [what, { identity, reason }] of Object.entries(unwelcome)) {
    test(`a server that is shown ${what} over ${version} says no at once`, async (t) => {
      const redis = await start(t, 'yes')

      const error = await failure(locksOf(redis, identity()).acquire('a'), 1500)

      assertLockError(error, { code: 'ERR_LOCK_UNREACHABLE', cause: /alert/, resource: 'a' })
      const expected = `Redis refuses the encrypted connection: 127.0.0.1:${redis.tlsPort}: ${reason}`
      assert.equal(error.message.replace(/ \(alert \w+\)$/, ''), expected)
      assert.equal(await redis.command('EXISTS', 'lock:a'), 0)
    })
  }
}

test('a server that has trouble of its own for a moment is asked again', async (t) => {
  const redis = await startRedis(t, { tls: true })
  const alert = Buffer.from([21, 3, 3, 0, 2, 2, 80])
  let connections = 0
  const address = net.createServer((client) => {
    if (++connections === 1) return client.once('data', () => client.end(alert))
    const server = net.connect(redis.tlsPort, redis.host)
    for (const socket of [client, server]) socket.on('error', () => {})
    client.pipe(server).pipe(client)
  })
  t.after(() => address.close())
  await once(address.listen(0, '127.0.0.1'), 'listening')

  const locks = distLock({
    host: '127.0.0.1',
    port: address.address().port,
    tls: { ca: certificates().ca.cert },
  })

  assert.equal(await (await locks.acquire('a')).release(), true)
  assert.ok(connections > 1)
})
