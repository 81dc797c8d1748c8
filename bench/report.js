'use strict'

// Describes one run: a table for each workload on the terminal, and the machine.

const os = require('node:os')
const { compare, formatComparison } = require('./comparison.js')
const { CONTENDERS } = require('./contenders.js')
const { packages } = require('./package-lock.json')
const { median, sum } = require('./statistics.js')

/** Prints one table, with a row for each contender. */
function print({ workload, samples }) {
  const ids = [...samples.keys()]
  const columns = [['', ...ids]]
  const addColumn = (title, cell) => columns.push([title, ...ids.map(cell)])

  for (const figure of workload.figures) {
    const values = valuesOf(samples, figure)
    const ratio = (id, to) => (values.has(to) ? formatRatio(values.get(id), values.get(to)) : '')
    addColumn(figure.unit, (id) => formatValue(values.get(id), figure))

    const reference = referenceOf(values, figure)
    if (reference) addColumn(`÷ ${reference}`, (id) => ratio(id, reference))
    if (figure.better !== 'yes' && ids.some((id) => id.endsWith('@checkout'))) {
      addColumn('÷ checkout', (id) => ratio(id, `${id}@checkout`))
    }
  }

  const widths = columns.map((cells) => Math.max(...cells.map((cell) => cell.length)))
  for (let row = 0; row <= ids.length; row++) {
    const cells = columns.map((column, index) => column[row].padEnd(widths[index]))
    console.log(`  ${cells.join('   ')}`.trimEnd())
  }
}

/** The date, the machine and the versions of the run that has just ended. */
function describeSetup(server) {
  const libraries = new Set(Object.values(CONTENDERS).flatMap(({ library }) => library ?? []))
  const versions = [...libraries].map((library) => {
    const { name = library, version } = packages[`node_modules/${library}`]
    return `${name} ${version}`
  })
  const cpus = os.cpus()
  const machine = `${cpus.length} × ${cpus[0].model.trim()} (${os.type()} ${os.arch()})`
  const date = new Date().toISOString().slice(0, 10)

  return (
    `Measured on ${date} with ${server} and Node ${process.version}, on ${machine}.\n` +
    `Compared with ${versions.join(', ')}.`
  )
}

function valuesOf(samples, { key }) {
  return new Map([...samples].map(([id, rounds]) => [id, rounds.map((sample) => sample[key])]))
}

/** The contender that a figure is divided by, if it took part. */
function referenceOf(values, { peer }) {
  return values.has(peer) ? peer : undefined
}

function formatValue(values, { better, isMean = false }) {
  const value = isMean ? sum(values) / values.length : median(values)
  if (better !== 'yes') return value.toLocaleString('en', { maximumSignificantDigits: 3 })
  if (values.every(Boolean)) return 'yes'
  return values.some(Boolean) ? 'sometimes' : 'no'
}

/** The median and the range of the rounds' ratios, as if each round were a run. */
function formatRatio(values, references) {
  const [own, baseline] = [values, references].map((rounds) => rounds.map((value) => [value]))
  return formatComparison(compare(own, baseline))
}

module.exports = { describeSetup, formatValue, print }
