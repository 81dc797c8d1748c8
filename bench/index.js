'use strict'

// Compares dist-lock with other libraries. docs/benchmarks.md has the results and the method.

const { randomInt } = require('node:crypto')
const fs = require('node:fs')
const path = require('node:path')
const { parseArgs } = require('node:util')
const { version } = require('../package.json')
const { startRedis } = require('../__test__/support/redis.js')
const { installPackages } = require('../scripts/packages.js')
const { installProgram } = require('../scripts/install.js')
const { WRK } = require('../scripts/programs.js')
const { fail } = require('../scripts/progress.js')
const bare = require('./bare.js')
const { CONTENDERS, OURS } = require('./contenders.js')
const { describeSetup, print } = require('./report.js')
const { describeSteal, measureSteal } = require('./steal.js')
const { measure } = require('./rounds.js')
const { WORKLOADS } = require('./workloads.js')

const USAGE = `Usage: npm run bench -- [options]   builds an optimized addon first
       node bench/index.js [options]   uses the current addon

  --workload A,B     run only these workloads
  --contenders A,B   run only these contenders
  --rounds N         run N rounds of each workload
  --seed N           repeat the random arrivals of an earlier run
  --checkout DIR     also run our contenders from another checkout, which has its own addon
  --save FILE        save a full run; "npm run bench:publish FILE FILE FILE" publishes three

Workloads and their contenders:
${Object.entries(WORKLOADS)
  .map(([name, { contenders }]) => `  ${name.padEnd(19)}${contenders.join(', ')}`)
  .join('\n')}`

async function main() {
  const options = readOptions()
  if (options.help) return console.log(USAGE)

  const plans = options.workloads
    .map((name) => ({ name, contenders: contendersOf(WORKLOADS[name], options) }))
    .filter(({ contenders }) => contenders.length > 0)
  if (plans.length === 0) fail('none of these contenders takes part in these workloads; see --help')

  checkAddon(path.join(__dirname, '..'))
  if (options.checkout) checkAddon(options.checkout)
  installPackages(__dirname)
  if (plans.some(({ name }) => name.startsWith('http'))) installProgram(WRK)
  if (plans.some(({ contenders }) => contenders.some(({ id }) => id === 'bare'))) bare.build()

  const { seed } = options
  console.log(`Seed: ${seed}`)
  const samples = {}
  for (const { name, contenders } of plans) {
    const workload = WORKLOADS[name]
    const rounds = options.rounds ?? workload.rounds
    const start = Date.now()
    console.log(`\n${workload.title} (${name})`)
    const result = { workload, samples: await measure(workload, contenders, rounds, seed) }
    print(result)
    console.log(`  rounds: ${rounds}, in ${Math.round((Date.now() - start) / 1000)} s`)
    samples[name] = Object.fromEntries(result.samples)
  }
  const steal = measureSteal()
  console.log(`\n${describeSteal([steal])}`)
  if (!options.save) return
  const setup = describeSetup(await serverVersion())
  fs.writeFileSync(options.save, JSON.stringify({ version, setup, seed, steal, samples }))
}

function contendersOf(workload, { contenders, checkout }) {
  return workload.contenders
    .filter((name) => contenders.includes(name))
    .flatMap((name) => {
      const own = { id: name, name }
      const hasTwin = checkout && OURS.includes(name)
      return hasTwin ? [own, { id: `${name}@checkout`, name, checkout }] : [own]
    })
}

function readOptions() {
  const [string, boolean] = [{ type: 'string' }, { type: 'boolean' }]
  const options = { workload: string, contenders: string, rounds: string, checkout: string }
  let values
  try {
    values = parseArgs({
      options: { ...options, seed: string, save: string, help: boolean },
    }).values
  } catch (error) {
    fail(`${error.message}; see --help`)
  }

  const { workload, contenders, rounds, seed, checkout } = values
  if (rounds !== undefined && !/^[1-9]\d*$/.test(rounds)) fail('--rounds must be 1 or more')
  if (seed !== undefined && !/^\d{1,9}$/.test(seed))
    fail(`--seed must have 1 to 9 digits; got '${seed}'`)
  if (values.save && (workload || contenders || checkout)) {
    fail('--save needs a full run, without --workload, --contenders or --checkout')
  }
  return {
    ...values,
    workloads: select('workload', workload, WORKLOADS),
    contenders: select('contender', contenders, CONTENDERS),
    rounds: rounds && Number(rounds),
    seed: seed === undefined ? randomInt(1e9) : Number(seed),
    checkout: checkout && path.resolve(checkout),
  }
}

/** Returns the names in a comma-separated list, or all names if there is no list. */
function select(kind, list, available) {
  const names = list?.split(',') ?? Object.keys(available)
  const unknown = names.find((name) => !Object.hasOwn(available, name))
  if (unknown !== undefined) fail(`unknown ${kind} '${unknown}'; see --help`)
  return names
}

/** Refuses a debug addon, by the record that the build writes beside it. */
function checkAddon(checkout) {
  const files = fs.existsSync(checkout) ? fs.readdirSync(checkout) : []
  const isDebug = files
    .filter((file) => file.endsWith('.node.built') && !file.startsWith('.'))
    .some((file) => JSON.parse(fs.readFileSync(path.join(checkout, file))).way === 'debug')
  if (isDebug || !files.some((file) => file.endsWith('.node'))) {
    fail(`${checkout} has no optimized addon: run \`npm run build\` there`)
  }
}

async function serverVersion() {
  const redis = await startRedis()
  const info = await redis.command('INFO', 'server')
  await redis.close()
  const valkey = /valkey_version:(\S+)/.exec(info)
  return valkey ? `Valkey ${valkey[1]}` : `Redis ${/redis_version:(\S+)/.exec(info)[1]}`
}

main().catch((error) => {
  console.error(error)
  process.exit(1) // Also stops the workers and the servers.
})
