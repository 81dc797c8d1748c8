// @ts-check
'use strict'

// Generates the figures in docs/benchmarks.md, README.md and the chart from three saved runs.
//
// On those pages, `<!-- generated: NAME… -->` starts a generated part. The names are `overview`, `summary`, `setup`,
// or the workloads of one table.

const fs = require('node:fs')
const path = require('node:path')
const prettier = require('prettier')
const { drawChart } = require('./chart.js')
const { overviewTable } = require('./overview.js')
const { describeSteal } = require('./steal.js')
const { chartPanels, summaryTable, workloadTable } = require('./tables.js')
const { WORKLOADS } = require('./workloads.js')

/** @typedef {{ version: string, setup: string, seed: number, steal?: number, samples: import('./tables.js').Run }} SavedRun */

const ROOT = path.join(__dirname, '..')
const GENERATED = /(?<=<!-- generated: ([\w -]+) -->).*?(?=<!-- \/generated -->)/gs

/** The files of the runs that the pages show. */
const PUBLISHED_RUNS = [1, 2, 3].map((number) => path.join(__dirname, `runs/${number}.json`))

/**
 * @param {SavedRun[]} saved
 * @returns {Promise<Map<string, string>>} the contents by path
 */
async function generatePages(saved) {
  const runs = saved.map(({ samples }) => samples)
  const unpublished = new Set(Object.keys(WORKLOADS))

  /** @param {string[]} names */
  const generate = (names) => {
    if (names[0] === 'overview') return overviewTable(runs)
    if (names[0] === 'summary') return summaryTable(runs)
    if (names[0] === 'setup') return describeRuns(saved)
    for (const name of names) unpublished.delete(name)
    return workloadTable(runs, names)
  }

  const pages = new Map([
    [path.join(ROOT, 'docs/images/benchmark.svg'), drawChart(chartPanels(runs))],
  ])
  for (const page of ['docs/benchmarks.md', 'README.md']) {
    const filepath = path.join(ROOT, page)
    const text = fs.readFileSync(filepath, 'utf8')
    const updated = text.replace(GENERATED, (_, names) => `\n\n${generate(names.split(' '))}\n\n`)
    const options = { ...(await prettier.resolveConfig(filepath)), filepath }
    pages.set(filepath, await prettier.format(updated, options))
  }
  if (unpublished.size > 0)
    throw new Error(`docs/benchmarks.md has no table for ${[...unpublished].join(', ')}`)
  return pages
}

/** @param {SavedRun[]} saved */
function describeRuns(saved) {
  const [{ version, setup }] = saved
  const steal = describeSteal(saved.map(({ steal }) => steal))
  return `These are the figures of dist-lock ${version}.\n${setup} ${steal}`
}

module.exports = { PUBLISHED_RUNS, generatePages }
