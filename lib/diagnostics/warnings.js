'use strict'

// Process warnings, and connection events for the diagnostics channel.

const channels = require('./channels.js')
const { sanitize } = require('../format/sanitize.js')

/**
 * Emits a warning about a condition that endangers locks. Callers deduplicate: `src/diagnostics.rs`
 * per process, and `lib/config/` per thread.
 *
 * @param {string} code   the stable warning code
 * @param {string} message
 * @param {string} advice   the consequence for locks, and the remedy
 */
function warn(code, message, advice) {
  process.emitWarning(sanitize(message), { type: 'DistLockWarning', code, detail: advice })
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
