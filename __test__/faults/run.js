'use strict'

// npm run test:faults [-- --seconds 60] [--seed 1] [--topology quorum]…

const { appendFileSync } = require('node:fs')
const { parseArgs } = require('node:util')
const { LOSS } = require('./faults.js')
const { topologies } = require('./topologies.js')
const { trial, violations } = require('./trial.js')

const { values } = parseArgs({
  options: {
    seconds: { type: 'string', default: '60' },
    seed: { type: 'string', default: String(Date.now() % 1e6) },
    topology: { type: 'string', multiple: true, default: Object.keys(topologies) },
    // Injects only the failover that loses unreplicated writes, with long-held locks.
    loss: { type: 'boolean', default: false },
    // A file that receives every event, one per line.
    log: { type: 'string' },
    verbose: { type: 'boolean', default: false },
  },
})

async function main() {
  const unknown = values.topology.find((name) => !Object.hasOwn(topologies, name))
  if (unknown !== undefined) {
    const known = Object.keys(topologies).join('\n  ')
    throw new RangeError(`Expected --topology to be one of\n  ${known}\n; got ${unknown}`)
  }
  let failed = 0
  for (const topology of values.topology) {
    const ends = []
    const t = { after: (end) => ends.push(end) }
    const plan = { topology, seconds: Number(values.seconds), seed: Number(values.seed) }
    if (values.log) {
      // Write synchronously, so that a run that hangs still leaves its log.
      plan.log = (event) => appendFileSync(values.log, `${JSON.stringify(event)}\n`)
      plan.log({ is: 'trial', ...plan })
    }
    if (values.loss) Object.assign(plan, { only: [LOSS], ttl: 10_000, longHolds: 0.3 })
    let result
    try {
      result = await trial(t, plan)
    } finally {
      for (const end of ends.reverse()) await end()
    }
    const found = violations(result)
    failed += found.length
    report(result, found)
  }
  process.exitCode = failed === 0 ? 0 : 1
}

function report(result, found) {
  const { topology, seconds, seed, faults, calls, grants, overlaps, lost, recovery } = result
  const number = Object.values(faults).reduce((sum, count) => sum + count, 0)
  console.log(
    `${topology}: seed ${seed}, ${seconds} s, ${number} faults, ${calls} calls, ${grants} grants; ` +
      `${found.length} violations; ${lost.length} locks lost and detected, ${overlaps.length} overlaps; ` +
      `${result.terms} terms of leaders, ${result.leaderOverlaps.length} overlaps; ` +
      `recovered after ${Math.round(recovery)} ms`,
  )
  if (values.verbose) console.log({ faults, outcomes: result.outcomes, overlaps, lost })
  for (const violation of found) console.log(`  ${violation}`)
}

main()
