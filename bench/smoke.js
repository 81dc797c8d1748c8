// @ts-check
'use strict'

// Checks that the benchmark runs: one round of each kind of workload, with any addon. It neither prints nor saves figures.
//
//   npm run test:bench

const assert = require('node:assert/strict')
const { installProgram } = require('../scripts/install.js')
const { installPackages } = require('../scripts/packages.js')
const { WRK } = require('../scripts/programs.js')
const { CONTENDERS } = require('./contenders.js')
const { measure } = require('./rounds.js')
const { WORKLOADS } = require('./workloads.js')

/** The contenders of each workload. Together, they are all but the bare client, which needs a release build. */
const PLAN = {
  http: ['redis-semaphore-unpipelined'],
  'http-drop-in': ['drop-in', 'version-2-ioredis'],
  'http-redlock': ['redlock-using', 'redis-semaphore-refresh'],
  'http-cluster': ['request-signal'],
  service: ['acquire'],
  'fleet-skewed': ['request-signal'],
  latency: ['acquire', 'redlock', 'ioredis-lock'],
  'latency-delayed': ['redis-semaphore'],
  'waiters-1000': ['acquire', 'redlock-universal'],
  'processes-8': ['acquire', 'version-2'],
  idle: ['simple-redis-mutex'],
  blocked: ['request'],
  memory: ['acquire'],
}

async function main() {
  const planned = Object.values(PLAN).flat()
  const omitted = Object.keys(CONTENDERS).filter((name) => !planned.includes(name))
  assert.deepEqual(omitted, ['bare'])
  installPackages(__dirname)
  installProgram(WRK)

  for (const [title, names] of Object.entries(PLAN)) {
    const workload = WORKLOADS[title]
    const contenders = names.map((name) => ({ id: name, name }))
    for (const [id, [sample]] of await measure(workload, contenders, 1, 1)) {
      for (const { key } of workload.figures) {
        assert.ok(Number.isFinite(sample[key]), `${title}, ${id}: ${key} is ${sample[key]}`)
      }
    }
    console.log(`passed ${title}`)
  }
}

main().catch((error) => {
  console.error(error)
  process.exit(1) // Also stops the workers and the servers.
})
