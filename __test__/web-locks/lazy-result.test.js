'use strict'

// The warning about a callback's result that has not run. It is emitted once, so each case has its own process.
// installed/frameworks.test.js checks it with the real RxJS.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { setImmediate: nextTurn } = require('node:timers/promises')
const vm = require('node:vm')
const { runChild } = require('../support/child.js')
const { managerFor } = require('../support/manager.js')

/** Source text for a stand-in of RxJS's class, with either of its interop keys. */
const observable = (key) => `class { subscribe() {} pipe() {} [${key}]() {} }`

const GENERATOR = '(function* () {})()'

const CASES = {
  'a generator': [GENERATOR, `locks.request('report', () => value)`],
  'an async generator for a list': [
    '(async function* () {})()',
    `locks.request(['report', 'b'], async () => value)`,
  ],
  'an Observable': [
    `new (${observable("'@@observable'")})`,
    `locks.request('report', () => value)`,
  ],
  'a subclass of Observable with Symbol.observable': [
    `new (class extends (${observable('(Symbol.observable = Symbol())')}) {})`,
    `locks.request('report', () => value)`,
  ],
  "a leader's generator": [GENERATOR, `locks.lead('report', () => value)`],
  "a nested request's generator": [
    GENERATOR,
    `locks.request('report', async () => [await locks.request('report', () => value)]).then(([inner]) => inner)`,
  ],
}

describe('one warning, and an unchanged result', { concurrency: 2 }, () => {
  for (const [title, [value, call]] of Object.entries(CASES)) {
    test(title, async (t) => {
      const main = `async ({ distLock, send }) => {
        process.on('warning', ({ code, message }) => send(code, message))
        const locks = distLock('memory:', { reentrant: ${title.includes('nested')} })
        const value = ${value}
        for (const _ of [1, 2]) require('node:assert').strictEqual(await ${call}, value)
      }`

      const { code, errors, messages } = await runChild(t, {}, main)

      assert.equal(code, 0, errors)
      assert.deepEqual(
        messages.map(([warning]) => warning),
        ['DIST_LOCK_LAZY_RESULT'],
      )
      assert.match(messages[0][1], /'report'/)
    })
  }
})

test('other results cause no warning, and none of their code runs', async (t) => {
  const locks = managerFor(t, 'memory:lazy-result')
  const warnings = t.mock.method(process, 'emitWarning')
  const touched = []
  // Resolving a promise reads `then`.
  const trap = (name) => (_, key) => void (key === 'then' || touched.push(name))
  const strict = () => new Proxy({}, new Proxy({}, { get: (_, name) => trap(name) }))
  const getters = {}
  for (const key of ['subscribe', 'pipe', 'next', '@@observable', Symbol.toStringTag]) {
    Object.defineProperty(getters, key, { get: () => touched.push(key) })
  }
  const Observable = vm.runInThisContext(`(${observable("'@@observable'")})`)
  class Subject extends Observable {
    next() {}
  }
  class Store {
    subscribe() {}
    '@@observable'() {}
  }

  for (const value of [
    ...[undefined, null, 1, [], {}, Object.create(null), [1].values(), new Subject(), new Store()],
    ...[strict(), Object.create(strict()), Object.create(Object.create(strict()))],
    ...[getters, Object.create(getters)],
  ]) {
    assert.ok((await locks.request('a', () => value)) === value)
  }

  await nextTurn()
  assert.deepEqual([warnings.mock.callCount(), touched], [0, []])
})
