// @ts-check
'use strict'

// Detects an outage while a command waits. A long wait is no evidence of one, because a scan or a
// queue can take any time. So a short request, the probe, is sent beside the work. The core retries
// it throughout an outage, and only a probe that stays pending is reported.

const { address } = require('../config/address.js')
const { isOutage } = require('../errors.js')
const { sanitize } = require('../format/sanitize.js')
const { dispatch } = require('../operations/dispatch.js')
const { ProbeScan } = require('../operations/inspections.js')
const {
  DEFAULT_CONNECT_TIMEOUT,
  SLOW_SERVER_GRACE,
  connect,
  connectTimeoutOf,
} = require('./connection.js')
const { formatDuration } = require('./duration.js')
const { stderr } = require('./output.js')

/**
 * @typedef {import('../api/manager.js').Manager} Manager
 * @typedef {() => Promise<unknown>} Probe
 * @typedef {<T>(work: Promise<T>) => Promise<T>} Monitor   settles as `work` does
 */

/** Work that ends within this many milliseconds causes no probe. */
const PROBE_DELAY = 100

/**
 * Probes the servers that a scan needs.
 *
 * @param {Manager} manager
 * @returns {Probe}
 */
function scanProbe(manager) {
  return async () => dispatch(new ProbeScan(manager, ''), undefined)
}

/**
 * Probes the servers that one lock needs. With Redlock, a read would also be retried while the lock
 * is split between holders.
 *
 * @param {Manager} manager
 * @param {string} resource
 * @returns {Probe}
 */
function lockProbe({ locks, source }, resource) {
  return async () => (source.settings().nodes ? locks.info() : locks.getAcquiredLock(resource))
}

/**
 * Creates a monitor that calls `onOutage` at most once for each piece of work.
 *
 * @param {object} options
 * @param {Probe} [options.probe]   not needed if the work itself is a short request
 * @param {number} options.timeout   milliseconds for which a probe may be pending
 * @param {number} [options.delay]   further milliseconds before the first probe
 * @param {() => void} options.onOutage
 * @returns {Monitor}
 */
function outageMonitor({ probe, timeout, delay = 0, onOutage }) {
  return (work) => {
    let isDone = false
    const send = async () => {
      timer = setTimeout(() => {
        isDone = true
        onOutage()
      }, timeout)
      // The work reports any error.
      await (probe?.() ?? work).catch(() => {})
      clearTimeout(timer)
      if (!isDone) timer = setTimeout(send, timeout / 4)
    }
    let timer = setTimeout(send, PROBE_DELAY + delay)
    return work.finally(() => {
      isDone = true
      clearTimeout(timer)
    })
  }
}

/**
 * Creates a monitor that warns once an outage has outlasted the default --connect-timeout. It does
 * nothing unless that option was raised, because the command otherwise fails by then.
 *
 * @param {Manager} manager
 * @param {Record<string, any>} values   the parsed options
 * @param {Probe} [probe]
 * @param {(message: string) => void} [warn]   by default, prints the message unless stderr is
 *   reserved for one JSON error
 * @returns {Monitor}
 */
function longOutageMonitor({ source }, values, probe, warn = values.json ? undefined : print) {
  const [timeout, connectTimeout] = [DEFAULT_CONNECT_TIMEOUT, connectTimeoutOf(values)]
  if (!warn || connectTimeout <= timeout) return (work) => work
  const where = sanitize(address(source.settings()))
  const message = `waiting for Redis at ${where}, which has been unavailable for ${formatDuration(timeout)}`
  return outageMonitor({ probe, timeout, onOutage: () => warn(message) })
}

/**
 * Rejects with the reason why a lock's servers are unavailable, which a call that is being retried
 * does not reveal. Resolves if they reply, or merely time out.
 *
 * @param {Record<string, any>} values   the parsed options
 * @param {string} resource
 */
async function diagnoseOutage(values, resource) {
  const probe = lockProbe(connect(values, { connectTimeout: SLOW_SERVER_GRACE }), resource)
  await probe().catch((error) => {
    if (isOutage(error) && error.cause?.code !== 'ETIMEDOUT') throw error
  })
}

/** @param {string} message */
function print(message) {
  stderr.write(`dist-lock: ${message}\n`)
}

module.exports = { diagnoseOutage, lockProbe, longOutageMonitor, outageMonitor, scanProbe }
