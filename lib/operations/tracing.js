'use strict'

const { dispatch } = require('./dispatch.js')
const { acquire } = require('../diagnostics/channels.js')

const { start, end, asyncStart, asyncEnd, error: failed } = acquire

/**
 * Executes an acquire, and publishes it on the tracing channel if that has subscribers.
 *
 * @param {import('./calls.js').Acquire} call
 * @param {(error: unknown, value?: unknown) => unknown} [callback]
 * @returns {Promise<unknown> | undefined}
 */
function dispatchAcquire(call, callback) {
  return isTraced() ? trace(call, callback) : dispatch(call, callback)
}

function isTraced() {
  return (
    start.hasSubscribers ||
    end.hasSubscribers ||
    asyncStart.hasSubscribers ||
    asyncEnd.hasSubscribers ||
    failed.hasSubscribers
  )
}

/**
 * Works like Node's `TracingChannel`, except that the published result is plain data instead of the
 * lock.
 */
function trace(call, callback) {
  const { resource, key, owner } = call
  const context = { resource, key, owner, ttl: call.request.ttl }
  return runStores(start, context, () => {
    try {
      return callback === undefined
        ? tracePromise(call, context)
        : dispatch(call, traced(call, context, callback))
    } finally {
      end.publish(context)
    }
  })
}

async function tracePromise(call, context) {
  try {
    const value = await dispatch(call)
    conclude(call, context, value)
    return value
  } catch (error) {
    fail(context, error)
    throw error
  } finally {
    asyncStart.publish(context)
    asyncEnd.publish(context)
  }
}

function traced(call, context, callback) {
  return (...outcome) => {
    // An error is the only argument. Its value cannot be tested, because an abort reason may be
    // anything.
    if (outcome.length === 1) fail(context, outcome[0])
    else conclude(call, context, outcome[1])
    runStores(asyncStart, context, () => {
      try {
        callback(...outcome)
      } finally {
        asyncEnd.publish(context)
      }
    })
  }
}

function conclude(call, context, value) {
  context.result = value && call.grantMessage(value)
}

function fail(context, error) {
  context.error = error
  failed.publish(context)
}

/** Enters the stores that are bound to the channel, which Node supports since 18.19. */
function runStores(channel, context, run) {
  if (channel.runStores !== undefined) return channel.runStores(context, run)
  channel.publish(context)
  return run()
}

module.exports = { dispatchAcquire }
