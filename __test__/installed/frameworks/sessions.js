'use strict'

// A shopping cart in express-session, which concurrent requests change with a block of the manual.

const { once } = require('node:events')
const { promisify } = require('node:util')
const { evaluate, withLongTimeout } = require('../../support/blocks.js')
const { managerFor } = require('../../support/manager.js')
const { eventually } = require('../../support/outcome.js')
const { startRedis } = require('../../support/redis.js')
const { deferred } = require('../../support/web-locks.js')

/**
 * Sends one request per item, and returns the stored cart. All load the session before the first gets
 * the lock, and respond after the last has released it. The item 'sold out' throws, and 'revoked'
 * loses its lock and continues after the responses.
 */
async function fillCart(t, code, items) {
  const session = require('express-session')
  const [manager, store] = [managerFor(t, (await startRedis(t)).url), new session.MemoryStore()]
  const [calls, allWaiting, allResponded] = [[], deferred(), deferred()]

  async function addToCart({ cart }, item, lock) {
    await allWaiting.promise
    if (item === 'sold out') throw new Error(item)
    if (item === 'revoked')
      await Promise.all([manager.forceRelease(lock.name), allResponded.promise])
    cart.push(item)
  }

  const app = require('express')()
  app.use(session({ secret: 'test', resave: false, saveUninitialized: false, store }))
  app.get('/', (req, res) => res.json((req.session.cart ??= [])))
  app.post('/:item', async (req, res) => {
    const locks = withLongTimeout(manager)
    calls.push(evaluate(code, { locks, req, promisify, addToCart, item: req.params.item }))
    await allWaiting.promise
    await Promise.allSettled(calls)
    res.end()
  })
  const server = app.listen(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')

  const url = `http://127.0.0.1:${server.address().port}/`
  const first = await fetch(url)
  await first.text()
  const headers = { cookie: first.headers.get('set-cookie').split(';')[0] }
  const responses = []
  for (const item of items) {
    responses.push(fetch(url + item, { method: 'POST', headers }).then((res) => res.text()))
    await eventually(() => calls.length === responses.length, 'the call for the lock')
  }
  allWaiting.open()
  await Promise.all(responses)
  allResponded.open()
  return (await fetch(url, { headers })).json()
}

module.exports = { fillCart }
