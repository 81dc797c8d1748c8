'use strict'

// `npm run bench`: measures what a lock costs with this package, with the original and with others.

const { installContenders, buildBare } = require('./install.js')
const { readOptions } = require('./options.js')
const { buildAddon } = require('../scripts/addon.js')
const { startRedis } = require('../__test__/support/redis.js')
const { measureInRounds } = require('./rounds.js')
const { describeMachine } = require('./report/machine.js')
const { printRun, saveRun, writeReport } = require('./report/index.js')

async function main() {
  const { chosen, isReport, save } = readOptions()
  if (isReport) return writeReport()

  // Replaces a debug addon, which must never be measured.
  await buildAddon('release')
  installContenders()
  buildBare()

  const redis = await startRedis()
  try {
    const machine = await describeMachine(redis)
    for (const { workload, plan } of chosen) {
      const run = await runOne(redis, workload, plan, machine)
      printRun(workload, run)
      if (save) saveRun(workload, run)
    }
    if (save) console.log('\nSaved in bench/results/ and in the README.')
  } finally {
    await redis.close()
  }
}

async function runOne(redis, workload, plan, machine) {
  const started = Date.now()
  const seconds = () => Math.round((Date.now() - started) / 1000)
  const samples = await measureInRounds(redis, workload, plan, (round) => {
    console.log(`${workload.name}: round ${round} of ${plan.rounds}, after ${seconds()} s…`)
  })
  return { machine, plan, took: seconds(), samples }
}

main().catch((error) => {
  console.error(error)
  process.exitCode = 1
})
