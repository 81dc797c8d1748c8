'use strict'

// Turns samples into tables: for the terminal, for docs/benchmarks.md and for README.md.

const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { describeSteal } = require('./steal.js')
const { drawChart } = require('./chart.js')
const { CONTENDERS, OURS } = require('./contenders.js')
const { packages } = require('./package-lock.json')
const { median, sum } = require('./statistics.js')

/**
 * @typedef {object} Result
 * @property {import('./workloads.js').Workload} workload
 * @property {Map<string, Record<string, number>[]>} samples by contender, one for each round
 */

/** The columns that the README omits. */
const MINOR = ['Other', 'Bare client']
const COLUMNS = ['Better', ...new Set(Object.values(CONTENDERS).map(({ column }) => column))]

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
    `Measured on ${date} with ${server} and Node ${process.version}, on ${machine}. ${describeSteal()}\n` +
    `Versions: ${versions.join(', ')}.`
  )
}

/** Ranks a run: the geometric mean of how many times better than their peers our headline figures are. */
function score(results) {
  const headline = toRows(results).filter(({ figure }) => figure.isHeadline)
  const logarithms = headline.flatMap(({ figure, values }) =>
    OURS.filter((id) => values.has(id)).map((id) => {
      const ratio = median(values.get(id)) / median(values.get(figure.peer))
      return Math.log(figure.better === 'more' ? ratio : 1 / ratio)
    }),
  )
  return Math.exp(sum(logarithms) / logarithms.length)
}

/** Rewrites the generated parts of docs/benchmarks.md and README.md from the results of a full run. */
async function publish(results, setup) {
  const rows = toRows(results)
  const ratios = rows.filter(({ figure }) => figure.peer)
  const absolute = rows.filter(({ figure }) => !figure.peer)
  const headline = rows
    .filter(({ figure }) => figure.isHeadline)
    .map(({ workload, figure, values }) => toRow(workload, { ...figure, peer: undefined }, values))
  const except = (...names) => COLUMNS.filter((column) => !names.includes(column))

  const panels = rows.filter(({ figure }) => figure.isCharted).map(toPanel)
  fs.writeFileSync(path.join(__dirname, '../docs/images/benchmark.svg'), drawChart(panels))
  await replaceGenerated('docs/benchmarks.md', [
    setup,
    markdownTable(ratios, COLUMNS),
    markdownTable(absolute, except('Bare client')),
  ])
  await replaceGenerated('README.md', [markdownTable(headline, except(...MINOR))])
}

function toRows(results) {
  return results.flatMap(({ workload, samples }) =>
    workload.figures.map((figure) => toRow(workload, figure, valuesOf(samples, figure))),
  )
}

function toPanel({ workload, figure, values }) {
  const bars = [...values].map(([id, own]) => {
    const isOurs = OURS.includes(id)
    const column = CONTENDERS[id].column.replaceAll('`', '')
    return { label: isOurs ? `dist-lock ${column}` : column, value: median(own), isOurs }
  })
  const unit = `${figure.unit}; ${figure.better} is better`
  return { title: workload.title, unit, bars: bars.filter(({ label }) => !MINOR.includes(label)) }
}

/** The reference of a ratio shows its own value, and the other cells show multiples of it. */
function toRow(workload, figure, values) {
  const reference = referenceOf(values, figure)
  const cells = { Better: figure.better }
  for (const [id, own] of values) {
    const { column } = CONTENDERS[id]
    const isRatio = reference && id !== reference
    const text = isRatio ? formatRatio(own, values.get(reference)) : formatValue(own, figure)
    cells[column] = column === 'Other' ? `${id}: ${text}` : text
  }
  return { workload, figure, values, title: `${workload.title}: ${figure.unit}`, cells }
}

function valuesOf(samples, { key }) {
  return new Map([...samples].map(([id, rounds]) => [id, rounds.map((sample) => sample[key])]))
}

/** The contender that a figure is divided by, if it took part. */
function referenceOf(values, { peer }) {
  return values.has(peer) ? peer : undefined
}

function formatValue(values, { better, isMean }) {
  const value = isMean ? sum(values) / values.length : median(values)
  if (better !== 'yes') return value.toLocaleString('en', { maximumSignificantDigits: 3 })
  if (values.every(Boolean)) return 'yes'
  return values.some(Boolean) ? 'sometimes' : 'no'
}

/** The ratio of the medians, as the README implies, and the range of the rounds' ratios, which contains it. */
function formatRatio(values, references) {
  const ratios = values.map((value, round) => value / references[round])
  const format = (ratio) => (ratio < 0.1 ? ratio.toPrecision(2) : ratio.toFixed(2))
  const middle = format(median(values) / median(references))
  const [low, high] = [Math.min(...ratios), Math.max(...ratios)].map(format)
  return ratios.length > 1 ? `${middle}× (${low}–${high})` : `${middle}×`
}

function markdownTable(rows, columns) {
  const lines = [
    ['', ...columns],
    ['---', ...columns.map(() => '--:')],
    ...rows.map(({ title, cells }) => [title, ...columns.map((column) => cells[column] ?? '–')]),
  ]
  return lines.map((cells) => `| ${cells.join(' | ')} |`).join('\n')
}

async function replaceGenerated(page, paragraphs) {
  const filepath = path.join(__dirname, '..', page)
  const text = fs.readFileSync(filepath, 'utf8')
  const generated = /(?<=<!-- generated by `npm run bench:publish` -->).*?(?=<!-- \/generated -->)/s
  if (!generated.test(text)) throw new Error(`${page} has no markers for the generated tables`)

  const prettier = require('prettier')
  const updated = text.replace(generated, () => `\n\n${paragraphs.join('\n\n')}\n\n`)
  const options = { ...(await prettier.resolveConfig(filepath)), filepath }
  fs.writeFileSync(filepath, await prettier.format(updated, options))
}

module.exports = { describeSetup, print, publish, score }
