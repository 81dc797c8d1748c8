'use strict'

// Concurrent HTTP requests that each add 1 to a balance, with a read and a later write.

const { AsyncLocalStorage } = require('node:async_hooks')
const { once } = require('node:events')
const http = require('node:http')
const { withLongTimeout } = require('../../support/blocks.js')
const { managerFor } = require('../../support/manager.js')
const { eventually } = require('../../support/outcome.js')

const NAME = 'account:42'

/** What happens to each request, in the order in which they are sent. */
const FATES = [
  ...['succeeds', 'disconnects while it waits', 'disconnects', 'succeeds', 'throws', 'succeeds'],
  ...['disconnects', 'disconnects', 'is revoked', 'succeeds', 'succeeds', 'times out'],
]

/**
 * @param {{ after(fn: () => unknown): void }} t
 * @param {string} url   of a Redis that nothing else uses
 * @param {(app: { locks, deposit, rows }) => http.RequestListener | Promise<http.RequestListener>} createHandler
 *   serves `POST /deposit/:id`
 * @returns {Promise<{ lostUpdates: number, succeeded: number, isFree: boolean }>}
 */
async function runWorkload(t, url, createHandler) {
  const manager = managerFor(t, url)
  const context = new AsyncLocalStorage()
  const account = { balance: 0, writes: 0, running: 0 }
  const calls = []
  const clients = []
  const responses = []
  let startWork
  const allWaiting = new Promise((resolve) => (startWork = resolve))

  async function disconnect(index) {
    clients[index].destroy()
    await responses[index].closed
  }

  async function deposit(id, lock) {
    const index = context.getStore()
    const { balance } = account
    account.running++
    try {
      await allWaiting
      if (FATES[index] === 'disconnects') await disconnect(index)
      if (FATES[index] === 'is revoked') await manager.forceRelease(NAME)
      // The work takes several round trips, and so outlasts a handoff however slow the machine is.
      for (let trip = 0; trip < 10; trip++) await manager.getAcquiredLock(NAME)
      if (FATES[index] === 'throws') throw new Error('the work failed')
      lock.signal.throwIfAborted()
      account.writes++
      account.balance = balance + 1
      return { id, balance: account.balance }
    } finally {
      account.running--
    }
  }

  async function* rows(id, lock) {
    yield `${JSON.stringify(await deposit(id, lock))}\n`
    yield 'end\n'
  }

  const request = (name, options, callback) => {
    const call =
      FATES[context.getStore()] === 'times out'
        ? manager.request(name, { ...options, timeout: 0 }, callback)
        : withLongTimeout(manager).request(name, options, callback)
    calls.push(call.catch(() => {}))
    return call
  }
  const handler = await createHandler({ locks: { request }, deposit, rows })
  const server = http.createServer((req, res) => {
    const index = Number(req.headers['x-index'])
    responses[index] = { closed: new Promise((resolve) => res.once('close', resolve)) }
    context.run(index, handler, req, res)
  })
  t.after(() => server.close())
  await once(server.listen(0, '127.0.0.1'), 'listening')

  const results = []
  for (const [index, fate] of FATES.entries()) {
    const target = `http://127.0.0.1:${server.address().port}/deposit/42`
    const options = { method: 'POST', agent: false, headers: { 'x-index': index } }
    clients[index] = http.request(target, options).end()
    results.push(isSuccessful(clients[index]))
    await eventually(() => calls.length > index, 'the call for the lock')
    if (fate === 'disconnects while it waits') await disconnect(index)
  }
  await calls.at(-1)
  startWork()

  const outcomes = await Promise.all(results)
  await Promise.all(calls)
  await eventually(() => account.running === 0, 'the end of the work')
  return {
    lostUpdates: account.writes - account.balance,
    succeeded: outcomes.filter(Boolean).length,
    isFree: !(await manager.getAcquiredLock(NAME)),
  }
}

/** Whether the client receives a complete response with a status below 300. */
function isSuccessful(client) {
  return new Promise((resolve) => {
    client.on('error', () => resolve(false))
    client.on('response', (res) => {
      res.on('close', () => resolve(res.complete && res.statusCode < 300))
      res.on('error', () => {}).resume()
    })
  })
}

const SUCCESSFUL = FATES.filter((fate) => fate === 'succeeds').length

module.exports = { SUCCESSFUL, runWorkload }
