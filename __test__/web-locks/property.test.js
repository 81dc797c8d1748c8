// @ts-check
'use strict'

// A property test of random programs with nested requests, lists, leaders, throws, aborts,
// revocations and closes:
//
// - Unrelated callbacks with unaborted signals never overlap in conflicting modes. A revoked holder
//   is exempt until it is notified.
// - Every call settles, and rejects only for a reason that the program has given it.
// - No lock or waiter remains.
//
// `SEED=7` reruns one program, and `SEEDS=10000` runs that many new ones. A seed does not determine
// the timing of the native thread, so a failure may need several runs to recur.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { inspect } = require('node:util')
const { seeds } = require('../faults/random.js')
const { execute } = require('./property/execute.js')
const { generate } = require('./property/generate.js')

const DEFAULT_SEEDS = 500
const CONCURRENCY = 20

test('random programs keep mutual exclusion, settle and leave no lock', async () => {
  const remaining = seeds(DEFAULT_SEEDS)
  /** @type {string[]} */
  const failures = []
  const worker = async () => {
    for (const seed of remaining) {
      const program = generate(seed)
      const violations = await execute(program)
      if (violations.length === 0) continue
      failures.push([`SEED=${seed}`, ...violations, ...listing(program)].join('\n'))
      // This closes the shared iterator, and so stops the other workers too.
      break
    }
  }

  await Promise.all(Array.from({ length: CONCURRENCY }, worker))

  assert.ok(failures.length === 0, failures[0])
})

/**
 * One line for each manager, call and revocation.
 *
 * @param {import('./property/generate.js').Program} program
 */
function listing({ actors, revocations }) {
  const format = (/** @type {object} */ value) => inspect(value, { breakLength: Infinity })
  /** @type {(calls: import('./property/generate.js').Call[]) => string[]} */
  const linesOf = (calls) =>
    calls
      .flatMap(({ id, method, names, inner, ...rest }) => [
        `${id} ${method} ${names} ${format(rest)}`,
        ...linesOf(inner),
      ])
      .map((line) => `  ${line}`)
  return [
    ...actors.flatMap(({ calls, ...rest }) => [`manager ${format(rest)}`, ...linesOf(calls)]),
    ...revocations.map((revocation) => `forceRelease ${format(revocation)}`),
  ]
}
