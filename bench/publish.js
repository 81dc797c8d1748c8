// @ts-check
'use strict'

// Publishes three saved runs in docs/benchmarks.md, README.md and the chart: node bench/publish.js FILE FILE FILE
//
// On those pages, `<!-- generated: NAME… -->` starts a generated part. The names are `summary`, `setup`, or the
// workloads of one table.

const fs = require('node:fs')
const path = require('node:path')
const prettier = require('prettier')
const { fail } = require('../scripts/progress.js')
const { drawChart } = require('./chart.js')
const { describeSteal } = require('./steal.js')
const { chartPanels, summaryTable, workloadTable } = require('./tables.js')
const { WORKLOADS } = require('./workloads.js')

const ROOT = path.join(__dirname, '..')
const GENERATED = /(?<=<!-- generated: ([\w -]+) -->).*?(?=<!-- \/generated -->)/gs

/**
 * @param {string} file   written by `npm run bench -- --save`
 * @returns {{ setup: string, steal?: number, samples: import('./tables.js').Run }}
 */
function readRun(file) {
  const run = JSON.parse(fs.readFileSync(file, 'utf8'))
  for (const [name, { contenders, figures }] of Object.entries(WORKLOADS)) {
    const isComplete = contenders.every((id) =>
      figures.every(({ key }) => Number.isFinite(run.samples?.[name]?.[id]?.[0][key])),
    )
    if (!isComplete) fail(`expected a full run; ${file} lacks figures of the workload ${name}`)
  }
  return run
}

/**
 * @param {string} page
 * @param {(names: string[]) => string} generate
 */
async function rewrite(page, generate) {
  const filepath = path.join(ROOT, page)
  const text = fs.readFileSync(filepath, 'utf8')
  const updated = text.replace(GENERATED, (_, names) => `\n\n${generate(names.split(' '))}\n\n`)
  const options = { ...(await prettier.resolveConfig(filepath)), filepath }
  fs.writeFileSync(filepath, await prettier.format(updated, options))
}

/** @param {string[]} files */
async function main(files) {
  if (files.length !== 3) fail(`expected three files; got ${files.length}`)
  const saved = files.map(readRun)
  const runs = saved.map(({ samples }) => samples)
  const steals = saved.map(({ steal }) => steal)
  const unpublished = new Set(Object.keys(WORKLOADS))

  /** @param {string[]} names */
  const generate = (names) => {
    if (names[0] === 'summary') return summaryTable(runs)
    if (names[0] === 'setup') return `${saved[0].setup} ${describeSteal(steals)}`
    for (const name of names) unpublished.delete(name)
    return workloadTable(runs, names)
  }
  for (const page of ['docs/benchmarks.md', 'README.md']) await rewrite(page, generate)
  fs.writeFileSync(path.join(ROOT, 'docs/images/benchmark.svg'), drawChart(chartPanels(runs)))
  if (unpublished.size > 0)
    fail(`docs/benchmarks.md has no table for ${[...unpublished].join(', ')}`)
}

main(process.argv.slice(2))
