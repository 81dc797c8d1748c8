// @ts-check
'use strict'

// The numbers that JavaScript and Rust exchange. `src/node/protocol.rs` defines them.

const { NativeEngine } = require('./native.js')

/** @typedef {'held' | 'suspect' | 'lost' | 'released' | 'unknown'} State */
/**
 * How a lease ended: it was `released`, it was revoked (`gone`), or it expired. `over` is an expiry
 * without a particular reason; see `Expiry` in `src/lease/state.rs` for the others.
 *
 * @typedef {'released' | 'gone' | 'over' | 'maxHold' | 'maxStall' | 'duringRelease'} End
 */

const protocol = NativeEngine.protocol()

module.exports = {
  SLOT: protocol.slots,
  SUBMISSION_FIELDS: Object.keys(protocol.slots).length,
  BATCH_HEADER_FIELDS: protocol.batchHeaderFields,
  COMPLETION_FIELDS: protocol.completionFields,
  OPERATIONS: protocol.operations,
  OUTCOMES: protocol.outcomes,
  STATES: /** @type {State[]} */ (protocol.states),
  ENDS: /** @type {End[]} */ (protocol.ends),
}
