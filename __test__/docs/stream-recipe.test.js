'use strict'

// `sendRows` of docs/frameworks.md, with clients that leave and locks that are lost. ../installed/frameworks.test.js runs it in the frameworks.

const assert = require('node:assert/strict')
const { EventEmitter, once } = require('node:events')
const http = require('node:http')
const http2 = require('node:http2')
const { text } = require('node:stream/consumers')
const { describe, test } = require('node:test')
const { setImmediate: nextTurn } = require('node:timers/promises')
const v8 = require('node:v8')
const vm = require('node:vm')
const { evaluate, exampleWith, withLongTimeout } = require('../support/blocks.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')

const NAME = 'account:42'
/** Far below the recipe's `maxHold` and the wait's timeout, which would also end the request. */
const LIMIT = { timeout: 20_000 }

v8.setFlagsFromString('--expose-gc')
const collectGarbage = vm.runInNewContext('gc')

/** `get` sends a request, and returns a promise of its body's stream and a function that cancels it. */
const PROTOCOLS = {
  'HTTP/1.1': {
    createServer: http.createServer,
    get(t, url) {
      const request = http.get(url, { agent: false }).on('error', () => {})
      t.after(() => request.destroy())
      const body = new Promise((resolve) => request.on('response', resolve))
      return { body, leave: () => request.destroy() }
    },
  },
  'HTTP/2': {
    createServer: http2.createServer,
    get(t, url) {
      const session = http2.connect(url)
      t.after(() => session.destroy())
      const stream = session.request()
      return { body: stream, leave: () => stream.close(http2.constants.NGHTTP2_CANCEL) }
    },
  },
}

/** Generators that never end by themselves. */
const ENDLESS = {
  async *'a busy stream'() {
    for (;;) yield await nextTurn('row\n')
  },
  async *'a quiet stream'(id, lock, signal) {
    yield 'row\n'
    await once(new EventEmitter(), 'event', { signal })
  },
}

for (const [protocol, { createServer, get }] of Object.entries(PROTOCOLS)) {
  async function recipe(t, rows) {
    const locks = managerFor(t, `memory:${protocol} ${t.name}`)
    const code = `${exampleWith('docs/frameworks.md', 'sendRows')}\nreturn sendRows`
    const sendRows = await evaluate(code, { require, rows, locks: withLongTimeout(locks) })
    return { locks, sendRows }
  }

  /** Starts the server, and sends it one request. */
  async function connect(t, server) {
    t.after(() => server.close())
    await once(server.listen(0, '127.0.0.1'), 'listening')
    return get(t, `http://127.0.0.1:${server.address().port}`)
  }

  /** Sends one request to a new server. `send` replies to it with the recipe. */
  async function setUp(t, rows) {
    const { locks, sendRows } = await recipe(t, rows)
    const server = createServer()
    const client = await connect(t, server)
    const [, res] = await once(server, 'request')
    return { ...client, locks, res, send: () => sendRows(42, res) }
  }

  describe(`sendRows over ${protocol}`, () => {
    test('sends a complete response under the lock, and resolves', LIMIT, async (t) => {
      const { send, body, locks } = await setUp(t, async function* (id, lock) {
        for (const row of ['a', 'b']) yield await nextTurn(`${row} ${lock.state}\n`)
      })

      const sent = send()

      assert.equal(await text(await body), 'a held\nb held\n')
      await sent
      assert.equal(await locks.getAcquiredLock(NAME), null)
    })

    // Node 18 and 20 never collect a signal from `AbortSignal.any` that has a listener.
    test("keeps nothing of the generator's listener after a complete response", async (t) => {
      let weakQuery
      const { sendRows } = await recipe(t, async function* (id, lock, signal) {
        const query = { rows: ['a', 'b'], cancel() {} }
        weakQuery = new WeakRef(query)
        signal.addEventListener('abort', () => query.cancel(), { once: true })
        yield* query.rows
      })

      // A response refers to its signal, so the test must not keep it.
      const server = createServer((req, res) => sendRows(42, res))

      assert.equal(await text(await (await connect(t, server)).body), 'ab')

      await eventually(() => {
        collectGarbage()
        return weakQuery.deref() === undefined
      }, 'the collection of the query')
    })

    test('stops a quiet generator when the lock is lost', LIMIT, async (t) => {
      const signals = new EventEmitter()
      const { send, body, locks } = await setUp(t, async function* (id, lock, signal) {
        try {
          yield* ENDLESS['a quiet stream'](id, lock, signal)
        } finally {
          signals.emit('stopped', signal)
        }
      })
      const stopped = once(signals, 'stopped')
      const rejected = assert.rejects(send(), { name: 'AbortError', resource: NAME })
      await once(
        (await body).on('error', () => {}),
        'data',
      )

      await locks.forceRelease(NAME)

      await rejected
      assert.equal((await stopped)[0].reason.code, 'ERR_LOCK_LOST')
    })

    for (const [kind, rows] of Object.entries(ENDLESS)) {
      test(
        `releases once the client has left ${kind}, and its generator has stopped`,
        LIMIT,
        async (t) => {
          let wasHeldAtEnd
          const { send, body, leave, locks } = await setUp(t, async function* (...args) {
            try {
              yield* rows(...args)
            } finally {
              await nextTurn()
              wasHeldAtEnd = Boolean(await locks.getAcquiredLock(NAME))
            }
          })
          const rejected = assert.rejects(send())
          await once(
            (await body).on('error', () => {}),
            'data',
          )

          leave()

          await rejected
          assert.equal(wasHeldAtEnd, true)
          assert.equal(await locks.getAcquiredLock(NAME), null)
        },
      )
    }

    test('leaves the queue with a client that leaves while it waits', LIMIT, async (t) => {
      const { send, leave, locks } = await setUp(t, assert.fail)
      const waiters = async () => (await locks.query({ name: NAME })).pending.length
      await locks.acquire(NAME)
      const rejected = assert.rejects(send(), { name: 'AbortError' })
      await eventually(waiters, 'a waiter')

      leave()

      await rejected
      await eventually(async () => (await waiters()) === 0, 'an empty queue')
    })

    test('takes no lock for a client that has already left', LIMIT, async (t) => {
      const { send, leave, res } = await setUp(t, assert.fail)
      leave()
      await once(res, 'close')

      await assert.rejects(send(), { name: 'AbortError' })
    })
  })
}
