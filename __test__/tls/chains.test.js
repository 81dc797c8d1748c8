'use strict'

// As in Node, missing parts of a client's certificate chain and key are filled in.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, test } = require('node:test')

const distLock = require('../..')
const { EXPIRED, certificates, issue, openssl } = require('../support/certificates.js')
const { runChild } = require('../support/child.js')
const { sharedRedis } = require('../support/redis.js')
const { nodeCanConnect } = require('../support/tls.js')

const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-tls-'))
after(() => fs.rmSync(dir, { recursive: true, force: true }))

const { ca, otherCa, server } = certificates()
const redis = sharedRedis({ tls: { certificate: server, authClients: 'yes' } })

const intermediate = issue(dir, 'between', { by: ca, extensions: ['basicConstraints=CA:TRUE'] })
const { cert, key, certFile, keyFile } = issue(dir, 'ours', {
  by: intermediate,
  extensions: ['basicConstraints=CA:FALSE'],
})
const reissue = (name, options) =>
  issue(dir, name, {
    subject: '/CN=between',
    key: ['-key', intermediate.keyFile],
    extensions: ['basicConstraints=CA:TRUE'],
    ...options,
  }).cert
const expired = reissue('expired', { by: ca, validity: EXPIRED })
const crossed = reissue('crossed', {
  by: otherCa,
  validity: ['20200101000000Z', '20990101000000Z'],
})
const pfx = openssl('pkcs12', '-export', '-in', certFile, '-inkey', keyFile, '-passout', 'pass:x')
const both = [intermediate.cert, ca.cert]

for (const [what, options] of Object.entries({
  'with the intermediate CA': { ca: both },
  'in a pfx': { ca: both, cert: undefined, key: undefined, pfx, passphrase: 'x' },
  'for a key without its public part': {
    ca: both,
    key: openssl('ec', '-in', keyFile, '-no_public'),
  },
  'even if the server is not verified': { ca: intermediate.cert, rejectUnauthorized: false },
  'with the first of two valid intermediates': { ca: [intermediate.cert, crossed, ca.cert] },
  'with the intermediate that has not expired': { ca: [expired, intermediate.cert, ca.cert] },
})) {
  test(`a client's certificate chain is completed ${what}`, async () => {
    const [where, tls] = [
      { host: '127.0.0.1', port: redis.tlsPort },
      { cert, key, ...options },
    ]

    assert.ok(await nodeCanConnect({ ...where, ...tls }))
    assert.ok(await distLock({ ...where, tls }).acquire(what))
  })
}

test("without `ca`, a client's chain is completed from the CAs that Node trusts", async (t) => {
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
