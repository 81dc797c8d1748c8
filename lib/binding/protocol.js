// @ts-check
'use strict'

// The numbers that JavaScript and Rust exchange. `src/node/protocol.rs` defines them.

const { NativeEngine } = /** @type {any} */ (require('./native.js'))

/** @typedef {'held' | 'suspect' | 'lost' | 'released' | 'unknown'} State */
/**
 * How a lease ended: it was `released`, it was revoked (`gone`), or it expired. `over` is an expiry
 * without a particular reason; see `Expiry` in `src/lease/state.rs` for the others.
 *
 * @typedef {'released' | 'gone' | 'over' | 'maxHold' | 'maxStall' | 'duringRelease'} End
 */

/**
 * @type {{
 *   submissionFields: number,
 *   completionFields: number,
 *   operations: Record<string, number>,
 *   outcomes: Record<string, number>,
 *   states: State[],
 *   ends: End[],
 * }}
 */
const protocol = NativeEngine.protocol()

module.exports = {
  SUBMISSION_FIELDS: protocol.submissionFields,
  COMPLETION_FIELDS: protocol.completionFields,
  OPERATIONS: protocol.operations,
  OUTCOMES: protocol.outcomes,
  STATES: protocol.states,
  ENDS: protocol.ends,
}
