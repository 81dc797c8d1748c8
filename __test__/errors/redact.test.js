'use strict'

// How error messages describe the values that a user passed.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const distLock = require('../..')
const { describeValue, describeName } = require('../../lib/format/redact.js')
const { startRedis } = require('../support/redis.js')

const HIDDEN = /^a string \(not shown[a-z :]*\)$/

for (const [value, expected] of [
  ['s3cret-password', HIDDEN],
  ['redis://:s3cret@localhost', HIDDEN],
  ['84739201', HIDDEN],
  [['s3cret'], /^an array$/],
  [Buffer.from('s3cret'), /^an object$/],
  [Symbol('s3cret'), /^a symbol$/],
  [() => 's3cret', /^a function$/],
]) {
  test(`a message does not quote ${String(value)}, which may be a secret`, () => {
    assert.match(describeValue(value), expected)
  })
}

test('a message quotes values that cannot be secrets', () => {
  const values = [70000, -1, null, undefined, true, '', 'x', '70000', '10 min', 'undefined']

  assert.deepEqual(values.map(describeValue), [
    '70000',
    '-1',
    'null',
    'undefined',
    'true',
    "''",
    "'x'",
    "'70000'",
    "'10 min'",
    "'undefined'",
  ])
})

test('a message quotes an unknown property name only if it is an identifier', () => {
  assert.equal(describeName('retries'), '`retries`')
  assert.equal(describeName('s3cret@localhost'), '(not shown)')
})

test('an error omits the start of a long password that the server echoes', async (t) => {
  const { host, port } = await startRedis(t, { args: ['--rename-command', 'AUTH', ''] })
  const locks = distLock({ host, port, password: 'secret'.repeat(30) })

  await assert.rejects(locks.acquire('a'), { message: /^(?!.*secret)ERR .*AUTH/s })
})
