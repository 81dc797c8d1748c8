'use strict'

const { parseArgs } = require('node:util')
const {
  CONTENDERS,
  LIST,
  MESSAGE,
  ORIGINAL,
  PERMITS,
  REQUEST,
  SET,
  SHARED,
  TURNS,
} = require('./contenders/index.js')
const { WORKLOADS } = require('./workloads/index.js')

/** All contenders of any workload. */
const ALL = [...CONTENDERS, SET, TURNS, MESSAGE, LIST, REQUEST, SHARED, PERMITS]

const HELP = `npm run bench -- [options]

  --workload <names>  what to measure, all of it by default, which takes 40 minutes:
${WORKLOADS.map(toLine).join('\n')}
  --quick             a few short rounds, about 6 minutes: good for a first look, not for a claim
  --rounds <n>        how many rounds
  --seconds <n>       how long each contender is measured per size and round
  --sizes <numbers>   how much of it, some of the workload's sizes
  --only <names>      who takes part, besides ${ORIGINAL}; some of
                      ${inLines(ALL, 4).join(',\n                      ')}
  --report            measure nothing, write again what is made of bench/results/latest.json
  --save              write the results also where one of the above has made them smaller`

function toLine({ name, title, full: { rounds, seconds } }) {
  const plan = `${rounds} rounds${seconds ? ` of ${seconds} s` : ''}`
  return `                        ${name}: ${title.toLowerCase()}, ${plan}`
}

function inLines(names, length) {
  const starts = names.map((_, index) => index).filter((index) => index % length === 0)
  return starts.map((start) => names.slice(start, start + length).join(','))
}

/**
 * Reads the command line.
 *
 * @returns {{ isReport: boolean, save: boolean, chosen: { plan: import('./rounds.js').Plan,
 *   workload: import('./workloads/index.js').Workload }[] }}
 */
function readOptions() {
  const { values } = parseArgs({
    options: {
      quick: { type: 'boolean', default: false },
      workload: { type: 'string' },
      rounds: { type: 'string' },
      seconds: { type: 'string' },
      sizes: { type: 'string' },
      only: { type: 'string' },
      report: { type: 'boolean', default: false },
      save: { type: 'boolean', default: false },
      help: { type: 'boolean', short: 'h', default: false },
    },
  })
  if (values.help) {
    console.log(HELP)
    process.exit()
  }

  const { quick, rounds, seconds, sizes, only } = values
  const chosen = workloads(values.workload)
    .map((workload) => ({ workload, plan: makePlan(workload, values) }))
    .filter(({ plan }) => plan.contenders.length > 0 && plan.sizes.length > 0)
  if (chosen.length === 0) throw new RangeError('nothing left to measure with --only and --sizes')
  const isLess = [rounds, seconds, sizes, only].some((value) => value !== undefined)
  const save = values.save || !(quick || isLess)
  return { isReport: values.report, save, chosen }
}

function workloads(wanted) {
  if (wanted === undefined) return WORKLOADS
  const names = wanted.split(',')
  checkNames(
    names,
    WORKLOADS.map(({ name }) => name),
  )
  return WORKLOADS.filter(({ name }) => names.includes(name))
}

function makePlan(workload, values) {
  const { sizes, contenders } = workload
  const { rounds, seconds } = values.quick ? workload.quick : workload.full
  const wanted = values.sizes?.split(',').map((size) => positive('sizes', size))
  return {
    rounds: positive('rounds', values.rounds ?? rounds),
    ...(seconds && { seconds: positive('seconds', values.seconds ?? seconds) }),
    sizes: sizes.filter((size) => wanted === undefined || wanted.includes(size)),
    contenders: takingPart(contenders, values.only),
  }
}

function positive(name, value) {
  const number = Number(value)
  if (number > 0) return number
  throw new RangeError(`Expected \`--${name}\` to be a number above 0; got ${value}`)
}

function takingPart(contenders, only) {
  if (only === undefined) return contenders
  const names = only.split(',')
  checkNames(names, ALL)
  return contenders.filter((name) => names.includes(name) || name === ORIGINAL)
}

function checkNames(names, known) {
  const unknown = names.find((name) => !known.includes(name))
  if (unknown !== undefined) throw new RangeError(`${unknown} is none of ${known.join(', ')}`)
}

module.exports = { readOptions }
