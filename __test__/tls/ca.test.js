'use strict'

// Without `ca`, both Node's CAs and the system's CAs are trusted.

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const { promisify } = require('node:util')

const { certificates, issue } = require('../support/certificates.js')
const { runChild } = require('../support/child.js')
const { sharedRedis } = require('../support/redis.js')
const { startTlsProxy } = require('../support/tls.js')

const { ca, otherCa, server } = certificates()

const redis = sharedRedis({ tls: { certificate: server } })

/** An empty system trust store, as in slim container images. */
const NO_SYSTEM_CAS = { SSL_CERT_FILE: '/dev/null', SSL_CERT_DIR: '/dev/null' }

/** Runs `start` in a new process, then reports whether Node can connect and whether locking works. */
async function outcomesIn(env, start, port = redis.tlsPort) {
  const program = async (port) => {
    const { nodeCanConnect } = require('./__test__/support/tls.js')
    const locks = require('./')(`rediss://localhost:${port}`, { connectTimeout: 5000 })
    const lock = await locks.acquire(`authorities:${process.pid}`).catch(({ message }) => message)
    // The proxy listens on IPv4 only, and Node 18 tries only the first address.
    const node = await nodeCanConnect({ host: 'localhost', port, family: 4 })
    console.log(JSON.stringify({ node, lock: lock.id ? true : lock }))
    process.exit()
  }
  const script = `(${start})(require('node:tls'), ${JSON.stringify(ca.cert)})
    ;(${program})(${port})`
  const { stdout } = await promisify(execFile)(process.execPath, ['-e', script], {
    cwd: path.join(__dirname, '../..'),
    env: { ...process.env, NODE_EXTRA_CA_CERTS: '', NODE_OPTIONS: '', ...NO_SYSTEM_CAS, ...env },
  })
  return JSON.parse(stdout)
}

const UNKNOWN_CA = /localhost:\d+.*"dist-lock test ca".*not trusted/

for (const [what, env, isTrusted] of [
  ['nothing is set', {}, false],
  ['NODE_EXTRA_CA_CERTS contains its CA', { NODE_EXTRA_CA_CERTS: ca.certFile }, true],
  ['NODE_EXTRA_CA_CERTS contains another CA', { NODE_EXTRA_CA_CERTS: otherCa.certFile }, false],
  ['NODE_EXTRA_CA_CERTS points to a missing file', { NODE_EXTRA_CA_CERTS: '/nowhere.pem' }, false],
  [
    'Node uses the OpenSSL trust store',
    { NODE_OPTIONS: '--use-openssl-ca', SSL_CERT_FILE: ca.certFile },
    true,
  ],
  ['NODE_TLS_REJECT_UNAUTHORIZED is 0', { NODE_TLS_REJECT_UNAUTHORIZED: '0' }, true],
  ['NODE_TLS_REJECT_UNAUTHORIZED is false', { NODE_TLS_REJECT_UNAUTHORIZED: 'false' }, false],
]) {
  test(`as in Node, a server is ${isTrusted ? '' : 'not '}trusted if ${what}`, async () => {
    const { node, lock } = await outcomesIn(env, () => {})

    assert.equal(node, isTrusted)
    if (isTrusted) assert.equal(lock, true)
    else assert.match(lock, UNKNOWN_CA)
  })
}

test('as in Node, NODE_EXTRA_CA_CERTS may contain intermediate CAs', async (t) => {
  const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-tls-'))
  t.after(() => fs.rmSync(dir, { recursive: true, force: true }))
  const intermediate = issue(dir, 'between', { by: ca, extensions: ['basicConstraints=CA:TRUE'] })
  const last = issue(dir, 'last', {
    by: intermediate,
    extensions: ['subjectAltName=DNS:localhost'],
  })
  const file = path.join(dir, 'both.pem')
  fs.writeFileSync(file, intermediate.cert + ca.cert)
  const { port } = await startTlsProxy(t, redis, { cert: last.cert, key: last.key })

  const outcomes = await outcomesIn({ NODE_EXTRA_CA_CERTS: file }, () => {}, port)

  assert.deepEqual(outcomes, { node: true, lock: true })
})

test('system CAs are trusted even though Node ignores them', async () => {
  const { lock } = await outcomesIn({ SSL_CERT_FILE: ca.certFile }, () => {})

  assert.equal(lock, true)
})

test("CAs that a program adds to Node's defaults are trusted", async () => {
  const { lock } = await outcomesIn({}, (tls, ours) => {
    // Emulates `tls.setDefaultCACertificates` from newer Node versions.
    const all = [...tls.rootCertificates, ours]
    tls.getCACertificates = () => all
  })

  assert.equal(lock, true)
})

test("system CAs are trusted if a program keeps all of Node's CAs, however they are formatted", async () => {
  const { lock } = await outcomesIn({ SSL_CERT_FILE: ca.certFile }, (tls) => {
    const all = tls.rootCertificates.map((pem) => `${pem}\n`)
    tls.getCACertificates = () => all
  })

  assert.equal(lock, true)
})

test("system and extra CAs are not trusted if a program restricts Node's default CAs", async () => {
  const env = { SSL_CERT_FILE: ca.certFile, NODE_EXTRA_CA_CERTS: ca.certFile }
  const { lock } = await outcomesIn(env, (tls) => {
    const few = tls.rootCertificates.slice(0, 3)
    tls.getCACertificates = () => few
  })

  assert.match(lock, UNKNOWN_CA)
})

test('loading the system CAs does not block other calls', async (t) => {
  const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-tls-'))
  t.after(() => fs.rmSync(dir, { recursive: true, force: true }))
  const file = path.join(dir, 'slow.pem')
  await promisify(execFile)('mkfifo', [file])
  const urls = { plain: redis.url, encrypted: `rediss://localhost:${redis.tlsPort}` }

  const child = runChild(t, { file, urls }, async ({ distLock, send, waitFor, file, urls }) => {
    process.env.SSL_CERT_FILE = file
    const encrypted = distLock(urls.encrypted).acquire('slow')
    await waitFor('reading')
    // These calls run on the same native thread that handles TLS.
    const locks = distLock(urls.plain)
    await Promise.all(Array.from({ length: 100 }, (_, at) => locks.acquire(`meanwhile-${at}`)))
    send('meanwhile')
    send('encrypted', Boolean(await encrypted))
    process.exit()
  })
  // Opening a FIFO for writing completes once it has a reader.
  const slow = await fs.promises.open(file, 'w')
  child.send('reading')
  await child.waitFor('meanwhile')
  await slow.writeFile(ca.cert)
  await slow.close()

  assert.deepEqual(await child.waitFor('encrypted'), ['encrypted', true])
})

test('NODE_TLS_REJECT_UNAUTHORIZED is read for each manager, also with the same options', async (t) => {
  const { messages } = await runChild(
    t,
    { port: redis.tlsPort },
    async ({ distLock, send, port }) => {
      const settings = { host: 'localhost', port, tls: {} }
      for (const value of ['0', '1']) {
        process.env.NODE_TLS_REJECT_UNAUTHORIZED = value
        send(
          await distLock(settings)
            .getAcquiredLock('free')
            .catch(({ message }) => message),
        )
      }
    },
  )

  assert.equal(messages[0][0], null)
  assert.match(messages[1][0], UNKNOWN_CA)
})
