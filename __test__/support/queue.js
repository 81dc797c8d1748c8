'use strict'

const assert = require('node:assert/strict')
const distLock = require('../..')
const { eventually } = require('./outcome.js')

/** 0, 1, 2 … up to `count` - 1. */
const range = (count) => Array.from({ length: count }, (_, index) => index)

/** The key of a resource's queue. */
const queueKey = (resource) => `dist-lock:queue:{lock:${resource}}`

/**
 * A manager that shares no connection with those created from the server's URL, so its waiters are
 * notified through Pub/Sub.
 */
const separateManager = ({ path }, options) => distLock(`unix://${path}`, options)

/** Waits until a resource has `count` waiters in its queue. */
function queued(server, count, resource = 'a') {
  const isThere = async () => {
    return (await server.command('ZCOUNT', queueKey(resource), 0, '+inf')) === count
  }
  return eventually(isThere, `${count} waiters for ${resource}`)
}

/** Waits for a lock, appends `name` to `order` and releases the lock. */
async function recordAndRelease(order, name, waiting) {
  const lock = await waiting
  order.push(name)
  assert.equal(await lock.release(), true)
}

/** How long a promise takes, in milliseconds. */
async function time(promise) {
  const started = performance.now()
  await promise
  return performance.now() - started
}

module.exports = { separateManager, range, queueKey, queued, recordAndRelease, time }
