'use strict'

// As in Node, what a client's certificate and key lack is completed.

const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, test } = require('node:test')

const distLock = require('../..')
const { certificates, issue } = require('../support/certificates.js')
const { runChild } = require('../support/child.js')
const { sharedRedis } = require('../support/redis.js')
const { nodeCanConnect } = require('../support/tls.js')

const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-tls-'))
after(() => fs.rmSync(dir, { recursive: true, force: true }))

const openssl = (...args) => execFileSync('openssl', args, { stdio: 'pipe' })

const { ca, otherCa, server } = certificates()
const redis = sharedRedis({ tls: { certificate: server, authClients: 'yes' } })

const between = issue(dir, 'between', { by: ca, extensions: ['basicConstraints=CA:TRUE'] })
const { cert, key, certFile, keyFile } = issue(dir, 'ours', {
  by: between,
  extensions: ['basicConstraints=CA:FALSE'],
})
const [request, extensions] = ['csr', 'ext'].map((end) => path.join(dir, `between.${end}`))
const again = ({ certFile, keyFile }, days) =>
  openssl(
    ...['x509', '-req', '-in', request, '-extfile', extensions, '-days', days],
    ...['-CA', certFile, '-CAkey', keyFile, '-CAcreateserial'],
  )
const [expired, crossed] = [again(ca, '-1'), again(otherCa, '90')]
const pfx = openssl('pkcs12', '-export', '-in', certFile, '-inkey', keyFile, '-passout', 'pass:x')
const both = [between.cert, ca.cert]

for (const [what, options] of Object.entries({
  'with the authority between': { ca: both },
  'in a pfx': { ca: both, cert: undefined, key: undefined, pfx, passphrase: 'x' },
  'and its key, which has no public part': {
    ca: both,
    key: openssl('ec', '-in', keyFile, '-no_public'),
  },
  'also if the server is not checked': { ca: between.cert, rejectUnauthorized: false },
  'with the first of two that are valid': { ca: [between.cert, crossed, ca.cert] },
  'with the one that has not expired': { ca: [expired, between.cert, ca.cert] },
})) {
  test(`the chain of a client is completed ${what}`, async () => {
    const [where, tls] = [
      { host: '127.0.0.1', port: redis.tlsPort },
      { cert, key, ...options },
    ]

    assert.ok(await nodeCanConnect({ ...where, ...tls }))
    assert.ok(await distLock({ ...where, tls }).acquire(what))
  })
}

test('without `ca`, it is completed from those that Node trusts', async (t) => {
  const file = path.join(dir, 'both.pem')
  fs.writeFileSync(file, both.join(''))
  const settings = { host: '127.0.0.1', port: redis.tlsPort, tls: { cert, key } }

  const { messages } = await runChild(
    t,
    { file, settings },
    async ({ distLock, send, file, settings }) => {
      process.env.NODE_EXTRA_CA_CERTS = file
      send(Boolean(await distLock(settings).acquire('extra')))
    },
  )

  assert.deepEqual(messages, [[true]])
})
