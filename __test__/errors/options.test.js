'use strict'

// What people try first, and how they are told what to write instead.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const Redis = require('ioredis-5')
const distLock = require('../..')
const option = require('../../lib/config/options.js')

const locks = distLock('memory:')

test('options beside an owner: the owner is one of the options', () => {
  assert.throws(() => locks.acquire('a', 'ada', { ttl: 5000 }), {
    name: 'TypeError',
    message: 'callback is not a function; options take the place of the owner: { owner, … }',
  })
})

test('a lock for ever: it is renewed until it is released', async () => {
  await assert.rejects(locks.acquire('a', { ttl: Infinity }), {
    name: 'RangeError',
    message:
      'Expected `ttl` to be an integer from 3 to 9007199254740991; got Infinity; `autoExtend` renews a lock until it is released',
  })
})

test('a request with its options behind the callback, or an owner that is no text: what came is said', async () => {
  const expected = 'Expected the callback to be a function; got an object'

  await assert.rejects(
    locks.request('a', () => {}, { ttl: 5000 }),
    { name: 'TypeError', message: expected },
  )
  await assert.rejects(
    locks.request('a', { owner: 7 }, () => {}),
    { name: 'TypeError', message: 'Expected `owner` to be a string; got 7' },
  )
})

test('the options of the manager for a call, too: they are taken, but not another prefix', async () => {
  // `distLock` writes its defaults into them, as version 2 did.
  const options = { ttl: 5000 }
  const locks = distLock('memory:', options)

  assert.equal(await (await locks.acquire('a', { ...options, timeout: 0 })).release(), true)
  assert.equal(await locks.request('a', options, () => 'done'), 'done')
  for (const call of [locks.acquire, (...args) => locks.request(...args, () => {})]) {
    await assert.rejects(call('a', { ...options, keyPrefix: 'another:' }), /; got `keyPrefix`$/)
    await assert.rejects(call('a', { ...options, tll: undefined }), /; got `tll`$/)
  }
})

test('a password in place of a function is not quoted, even if it is a number', () => {
  assert.throws(() => distLock({ host: '127.0.0.1', credentials: 84739201 }), {
    name: 'TypeError',
    message: 'Expected `credentials` to be a function; got a number',
  })
})

test('several clients that are not in a list: the list is said, and no client is touched', () => {
  const [one, other] = [0, 0].map(() => new Redis({ host: '127.0.0.1', lazyConnect: true }))

  assert.throws(() => distLock(one, other), {
    name: 'TypeError',
    message:
      'Expected `options` to be an object of options; got a client: pass several servers as a list, [a, b, c]',
  })
  assert.equal('keyPrefix' in other, false)
})

test('options that throw when they are written to, as those of the package config, are only read', async () => {
  const options = new Proxy(Object.freeze({ ttl: 5000 }), { set: () => assert.fail('written') })

  const lock = await distLock('memory:', options).acquire('configured')

  assert.equal(lock.ttl, 5000)
})

test('a manager whose option of the connection was changed is told from what it was, whichever it is', () => {
  const before = option.connectionOptions({})
  assert.equal(option.isSameConnection({}, before), true)

  for (const [name, value] of Object.entries(before)) {
    assert.equal(option.isSameConnection({ [name]: value }, before), true, name)
    assert.equal(option.isSameConnection({ [name]: value + 1 }, before), false, name)
    assert.equal(option.isSameConnection({}, { ...before, [name]: value + 1 }), false, name)
  }
})
