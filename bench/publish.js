// @ts-check
'use strict'

// Publishes three saved runs: replaces those in runs/, and regenerates the pages.
//
//   npm run bench:publish FILE FILE FILE

const fs = require('node:fs')
const { fail } = require('../scripts/progress.js')
const { PUBLISHED_RUNS, generatePages } = require('./pages.js')
const { WORKLOADS } = require('./workloads.js')

/**
 * @param {string} file   written by `npm run bench -- --save`
 * @returns {import('./pages.js').SavedRun}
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

/** @param {string[]} files */
async function main(files) {
  if (files.length !== 3) fail(`expected three files; got ${files.length}`)
  const saved = files.map(readRun)
  const seeds = saved.map(({ seed }) => seed)
  if (new Set(seeds).size < 3) fail(`expected three different seeds; got ${seeds.join(', ')}`)
  const versions = saved.map(({ version }) => version ?? 'none')
  if (new Set(versions).size > 1 || versions.includes('none'))
    fail(`expected three runs of one version of dist-lock; got ${versions.join(', ')}`)

  for (const [file, text] of await generatePages(saved)) fs.writeFileSync(file, text)
  for (const [at, file] of PUBLISHED_RUNS.entries())
    fs.writeFileSync(file, `${JSON.stringify(saved[at])}\n`)
}

main(process.argv.slice(2))
