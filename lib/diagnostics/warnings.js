'use strict'

const channels = require('./channels.js')
const { sanitize } = require('../format/sanitize.js')

/**
 * Warns the program about conditions that endanger locks. Whoever calls this makes sure that each warning
 * is given once: `src/diagnostics.rs` in the process, `lib/config/options.js` in a thread.
 *
 * @param {string} code   its stable name
 * @param {string} message
 * @param {string} advice   what it means for locks, and what to do
 */
function warn(code, message, advice) {
  process.emitWarning(sanitize(message), { type: 'DistLockWarning', code, detail: advice })
}

/** A server can be reached, or no longer can. */
function publishConnectionState(server, isConnected, reason) {
  if (!channels.connection.hasSubscribers) return
  const state = isConnected ? 'connected' : 'disconnected'
  channels.connection.publish({ server, state, reason })
}

module.exports = { publishConnectionState, warn }
