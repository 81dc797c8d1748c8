// @ts-check
'use strict'

// Publishes a saved run, or the middle one of three, and says which: node bench/publish.js FILE…

const fs = require('node:fs')
const { fail, log } = require('../scripts/progress.js')
const { publish, score } = require('./report.js')
const { WORKLOADS } = require('./workloads.js')

/** @param {string} file   written by `npm run bench -- --save` */
function readRun(file) {
  const { setup, samples } = JSON.parse(fs.readFileSync(file, 'utf8'))
  const results = Object.entries(WORKLOADS).map(([name, workload]) => {
    const byContender = new Map(samples?.[name])
    const isComplete = workload.contenders.every((id) =>
      workload.figures.every(({ key }) => Number.isFinite(byContender.get(id)?.[0][key])),
    )
    if (!isComplete) fail(`expected a full run; ${file} lacks figures of the workload ${name}`)
    return { workload, samples: byContender }
  })
  return { file, setup, results, score: score(results) }
}

const files = process.argv.slice(2)
if (![1, 3].includes(files.length)) fail(`expected one or three files; got ${files.length}`)

const runs = files.map(readRun).sort((one, other) => one.score - other.score)
const { file, results, setup } = runs[(runs.length - 1) / 2]
const selection = runs.length === 1 ? 'a single run' : 'the middle one of three runs'
log(`scores: ${runs.map((run) => run.score.toFixed(2)).join(', ')}; publishing ${file}`)
publish(results, `${setup}\nThis is ${selection}.`)
