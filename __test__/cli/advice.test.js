'use strict'

// The command line's errors advise only what an operator can do, and name no option of the API.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { certificates } = require('../support/certificates.js')
const { cli } = require('../support/cli.js')
const { startGateway } = require('../support/gateway.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

const redis = sharedRedis()

async function assertAdvice(t, args, advice) {
  const { code, stderr } = await cli(t, ['run', ...args, 'a', '--', 'true'])

  assert.equal(code, 69)
  assert.match(stderr, advice)
  assert.doesNotMatch(
    stderr,
    /mixedPermits|connectTimeout|servername|settings|manager|option|\{ host/,
  )
}

test('another number of permits works as advised', async (t) => {
  const lock = await distLock(redis.url).acquire('a', { permits: 4, ttl: 60_000 })
  const args = (permits) => ['--url', redis.url, '--permits', permits]
  const codeWith = async (permits) =>
    (await cli(t, ['run', ...args(permits), 'a', '--', 'true'])).code

  await assertAdvice(t, args('8'), /4 permits: .*same --permits.* no holders/)

  assert.equal(await codeWith('4'), 0)
  await lock.release()
  assert.equal(await codeWith('8'), 0)
})

for (const [reply, advice] of [
  ['LOADING Redis is loading the dataset in memory', /raise --connect-timeout/],
  ['NOAUTH Authentication required.', /URL or in DIST_LOCK_PASSWORD/],
  ['MOVED 1 127.0.0.1:1', /redis\+cluster:/],
  ["ERR unknown command 'EVAL'", /redis\+sentinel:/],
]) {
  test(`the advice for ${reply} fits the command line`, async (t) => {
    const { url } = await startGateway(t, redis, ([name]) =>
      name.startsWith('EVAL') ? reply : undefined,
    )

    await assertAdvice(t, ['--url', url, '--connect-timeout', '5s'], advice)
  })
}

test('the advice for TLS errors fits the command line', async (t) => {
  const { ca, server, named } = certificates()
  const start = (certificate) => startRedis(t, { tls: { certificate, authClients: 'no' } })
  const [right, wrong] = await Promise.all([server, named].map(start))

  await assertAdvice(t, ['--url', `redis://127.0.0.1:${right.tlsPort}`], /use a rediss:/)
  await assertAdvice(t, ['--url', `rediss://127.0.0.1:${right.port}`], /use redis:/)
  const args = ['--url', `rediss://127.0.0.1:${wrong.tlsPort}`, '--cacert', ca.certFile]
  await assertAdvice(t, args, /connect to a name/)
})
