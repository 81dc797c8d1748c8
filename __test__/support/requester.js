'use strict'

const { runChild } = require('./child.js')

/** Would be renewed, and so known to be lost, only after the longest time that a child may take. */
const LONG_TTL = 240_000

/** A process that requests a lock, says when it holds it, and lets go of it when it is told to. */
function requester(t, source, options) {
  const data = { source, options: { ttl: LONG_TTL, ...options } }
  return runChild(t, data, async ({ distLock, send, waitFor, source, options }) => {
    const { ttl, ...request } = options
    const locks = distLock(source, { ttl })
    const requested = locks.request('a', request, () => {
      send('holds')
      return waitFor('let go')
    })
    send('asked', locks.clientId)
    await requested.then(
      () => send('released'),
      (error) => send('failed', error.name, error instanceof DOMException, error.cause?.code),
    )
  })
}

module.exports = { LONG_TTL, requester }
