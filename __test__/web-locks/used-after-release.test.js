'use strict'

// The warning about a signal that is read after the release. It is emitted once per thread, so each case that warns
// has its own process.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { describe, test } = require('node:test')
const { inspect } = require('node:util')
const { runChild } = require('../support/child.js')
const { managerFor } = require('../support/manager.js')

const CODE = 'DIST_LOCK_USED_AFTER_RELEASE'

const FLAGS = ['--no-warnings']

/** Each function returns an object whose lock 'report' has been released, or is being released. */
const RELEASED = {
  'an exclusive lock': (locks) => locks.request('report', (lock) => lock),
  'a shared lock': (locks) => locks.request('report', { mode: 'shared' }, (lock) => lock),
  'a permit': (locks) => locks.request('report', { permits: 2 }, (lock) => lock),
  'a lock within its minHold': (locks) =>
    locks.request('report', { minHold: 60_000 }, (lock) => lock),
  'a list': (locks) => locks.request(['report', 'b'], (list) => list),
  'a long list': (locks) => locks.request(['report', ...'stuvw'], (list) => list),
  'a long list whose signal was read before': (locks) =>
    locks.request(['report', ...'stuvw'], { inTurn: true }, (list) => list.signal && list),
  'a member of a list': (locks) => locks.request(['a', 'report'], (list) => list.locks[1]),
  'a nested request': (locks) =>
    locks.request('report', () => locks.request('report', (lock) => lock)),
  ...nestedLists('a', 'abcde'),
}

/** Nested lists of which 'report' is released, while an outer callback still holds the `others`. */
function nestedLists(...others) {
  const cases = others.map((letters) => [
    `a nested list with ${letters.length} more still held`,
    `(locks) => new Promise((resolve) => locks.request([...'${letters}'], async () => {
      const names = [...'${letters}', 'report']
      resolve(await locks.request('report', () => locks.request(names, (list) => list)))
      await new Promise(setImmediate)
    }))`,
  ])
  return Object.fromEntries(cases)
}

describe('one warning, and a signal that has not aborted', { concurrency: 2 }, () => {
  for (const [title, release] of Object.entries(RELEASED)) {
    test(title, async (t) => {
      const main = `async ({ distLock, send }) => {
        process.on('warning', ({ code, message, detail }) => send(code, message, detail))
        const locks = distLock('memory:', { reentrant: ${title.includes('nested')} })
        const lock = await (${release})(locks)
        for (const _ of [1, 2]) lock.signal.throwIfAborted()
      }`

      const { code, errors, messages } = await runChild(t, {}, main, FLAGS)

      assert.equal(code, 0, errors)
      assert.deepEqual(
        messages.map(([warning]) => warning),
        [CODE],
      )
      // The members of a long list are released together, and any of them may be named.
      assert.match(messages[0][1], title.includes('long') ? /'(report|[s-w])'/ : /'report'/)
      assert.match(messages[0][2], /Promise\.allSettled/)
    })
  }
})

test('a task that outlives a failed sibling causes one warning in each thread', async (t) => {
  const fail = async ({ distLock, send }) => {
    process.on('warning', ({ code }) => send(code))
    const locks = distLock('memory:')
    for (const name of ['a', 'b']) {
      let task
      const write = (lock) => locks.request(name, () => lock.signal.throwIfAborted())
      await locks
        .request(name, (lock) => Promise.all([(task = write(lock)), Promise.reject(new Error())]))
        .catch(() => task)
    }
  }
  const main = `async (here) => {
    await (${fail})(here)
    here.thread({}, ${fail}).on('message', (words) => here.send(...words))
  }`

  const { code, errors, messages } = await runChild(t, {}, main, FLAGS)

  assert.equal(code, 0, errors)
  assert.deepEqual(messages, [[CODE], [CODE]])
})

/** Each function reads a signal, or prints a lock, in a way that is no sign of work without the lock. */
const SILENT = {
  'a held lock': (locks) => locks.request('a', (lock) => lock.signal),
  'a nested request while the outer callback holds the lock': (locks) =>
    locks.request('a', async () => (await locks.request('a', (lock) => lock)).signal),
  async 'released locks from acquire'(locks) {
    for (const names of ['a', ['a', 'b']]) {
      const lock = await locks.acquire(names)
      await lock.release()
      assert.equal(lock.signal.aborted, false)
    }
  },
  async 'a lost lock, and a list with a lost member'(locks) {
    for (const names of ['a', ['a', 'b'], [...'abcdef']]) {
      let lost
      const request = locks.request(names, async (lock) => {
        lost = lock
        await Promise.all([once(lock.signal, 'abort'), locks.forceRelease('a')])
      })
      await assert.rejects(request, { name: 'AbortError' })
      await locks.request(names, () => assert.ok(lost.signal.aborted))
    }
  },
  async 'a lock that close has released'(locks) {
    let released
    const request = locks.request('a', (lock) => {
      released = lock
      return locks.close({ release: true })
    })
    await assert.rejects(request, { code: 'ERR_LOCK_CLOSED' })
    assert.ok(released.signal.aborted)
  },
  async "a former leader's lock, and a list that includes it"(locks) {
    const ended = await locks.lead('a', async (lock) => [
      lock,
      await locks.request('b', () => locks.request(['b', 'a'], (list) => list)),
    ])
    assert.ok(ended.every(({ signal }) => signal.aborted))
  },
  async 'inspect, JSON.stringify and the other properties'(locks) {
    for (const names of ['a', ['a', 'b'], [...'abcdef']]) {
      const lock = await locks.request(names, (held) => held)
      inspect(lock, { getters: true, showHidden: true })
      JSON.stringify(lock)
      assert.deepEqual([lock.state, lock.remaining], ['released', 0])
    }
  },
}

describe('no warning', () => {
  for (const [title, use] of Object.entries(SILENT)) {
    test(title, async (t) => {
      const warnings = t.mock.method(process, 'emitWarning')

      await use(managerFor(t, `memory:${title}`, { reentrant: true }))

      assert.equal(warnings.mock.callCount(), 0)
    })
  }
})
