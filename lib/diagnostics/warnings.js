'use strict'

// Process warnings, and connection events for the diagnostics channel.

const channels = require('./channels.js')
const { sanitize } = require('../format/sanitize.js')
const { Error: MainError } = require('../runtime/main-context.js')

const WARNING_NAME = 'DistLockWarning'

/**
 * Emits a warning about a condition that endangers locks. Callers deduplicate: `src/diagnostics.rs`
 * per process, and `lib/config/` per thread.
 *
 * @param {string} code   the stable warning code
 * @param {string} message
 * @param {string} advice   the consequence for locks, and the remedy
 */
function warn(code, message, advice) {
  const text = sanitize(message)
  // Given a string, Node assigns `name` to a new error, which throws if the prototype is frozen.
  if (Object.isFrozen(MainError.prototype)) process.emitWarning(createWarning(text, code, advice))
  else process.emitWarning(text, { type: WARNING_NAME, code, detail: advice })
}

/** The error that `process.emitWarning` would create. It accepts none from another context. */
function createWarning(message, code, detail) {
  const name = { value: WARNING_NAME, configurable: true, enumerable: true, writable: true }
  const warning = Object.defineProperty(new MainError(message), 'name', name)
  return Object.assign(warning, { code, detail })
}

/** The messages of `warnIgnored` that this thread has emitted. */
const emitted = new Set()

/**
 * Warns once about an option or argument that has no effect. An error would break released programs.
 *
 * @param {string} message
 * @param {string} advice   names the right call
 */
function warnIgnored(message, advice) {
  if (emitted.has(message)) return
  emitted.add(message)
  warn('DIST_LOCK_UNKNOWN_OPTION', message, advice)
}

/** Publishes that a server has become reachable or unreachable. */
function publishConnectionState(server, isConnected, reason) {
  if (!channels.connection.hasSubscribers) return
  const state = isConnected ? 'connected' : 'disconnected'
  channels.connection.publish({ server, state, reason })
}

module.exports = { publishConnectionState, warn, warnIgnored }
