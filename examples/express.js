'use strict'

// Two servers sell from one stock, and a lock around the checkout prevents overselling. A busy lock
// results in 409, and a lost lock or a Redis outage in 503.
//
// Run `npm install` in this directory first. Uses the Redis at REDIS_URL, which may be `memory:`.
// In Express 4, wrap the `async` handler, or a rejection ends the process.
// Take the lock in the handler, not in a middleware: see ../docs/frameworks.md.

const { once } = require('node:events')
const express = require('express')
const distLock = require('../index.js') // in your project: require('dist-lock')

const { LockError } = distLock

function createShop(locks, stock) {
  const app = express()

  app.post('/checkout/:item', async (request, response) => {
    const { item } = request.params
    // Stop waiting for the lock if the client disconnects.
    const gone = new AbortController()
    response.once('close', () => gone.abort())

    const options = { timeout: 2000, signal: gone.signal }
    const sale = await locks.request(`stock:${item}`, options, async (lock) => {
      const count = await stock.read(item)
      if (count === 0) return null
      lock.signal.throwIfAborted() // the lock may have been lost during the read
      await stock.write(item, count - 1)
      return { left: count - 1 }
    })
    if (sale) response.json(sale)
    else response.status(410).json({ error: 'sold out' })
  })

  app.use((error, request, response, next) => {
    if (response.destroyed) return
    if (error.cause?.code === 'ERR_LOCK_TIMEOUT') {
      response.status(409).set('Retry-After', '1').json({ error: 'busy' })
    } else if (error.cause?.code === 'ERR_LOCK_LOST') {
      // The sale may have been written, so do not invite a retry.
      response.status(503).json({ error: error.cause.code })
    } else if (error instanceof LockError) {
      response.status(503).set('Retry-After', '5').json({ error: error.code })
    } else next(error)
  })

  return app
}

/** A slow database without transactions. */
function createStock(items) {
  const counts = new Map(Object.entries(items))
  const pause = () => new Promise((resolve) => setTimeout(resolve, 5))
  return {
    read: async (item) => (await pause(), counts.get(item)),
    write: async (item, count) => (await pause(), void counts.set(item, count)),
  }
}

async function main() {
  const stock = createStock({ chair: 5 })
  const shops = [1, 2].map(() => {
    const locks = distLock(process.env.REDIS_URL || 'redis://localhost:6379')
    return { locks, server: createShop(locks, stock).listen(0, '127.0.0.1') }
  })
  await Promise.all(shops.map(({ server }) => once(server, 'listening')))

  const customers = Array.from({ length: 20 }, async (_, index) => {
    const { server } = shops[index % shops.length]
    const url = `http://127.0.0.1:${server.address().port}/checkout/chair`
    return (await fetch(url, { method: 'POST' })).status
  })
  const statuses = await Promise.all(customers)

  const count = (status) => statuses.filter((other) => other === status).length
  console.log(`${count(200)} chairs sold, ${count(410)} requests rejected as sold out`)
  for (const { locks, server } of shops) {
    server.close()
    server.closeAllConnections()
    await locks.close()
  }
  if (count(200) !== 5) process.exitCode = 1
}

main()
