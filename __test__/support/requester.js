'use strict'

const { runChild } = require('./child.js')

/** So long that a child times out before a renewal could detect a lost lock. */
const LONG_TTL = 240_000

/**
 * Starts a process that requests the lock `a`, sends 'holds' when it is granted, and releases it on
 * 'release'.
 */
function requester(t, source, options) {
  const data = { source, options: { ttl: LONG_TTL, ...options } }
  return runChild(t, data, async ({ distLock, send, waitFor, source, options }) => {
    const { ttl, ...request } = options
    const locks = distLock(source, { ttl })
    const requested = locks.request('a', request, () => {
      send('holds')
      return waitFor('release')
    })
    send('requested', locks.clientId)
    await requested.then(
      () => send('released'),
      (error) => send('failed', error.name, error instanceof DOMException, error.cause?.code),
    )
  })
}

module.exports = { LONG_TTL, requester }
