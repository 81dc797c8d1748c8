'use strict'

const { spawn } = require('node:child_process')
const { once } = require('node:events')
const path = require('node:path')
const { Worker } = require('node:worker_threads')

/**
 * Runs tests as the npm scripts do, beside busy loops. The loops are threads of this process, so they
 * end with it, even if it is killed. It also ends if its parent does, such as an npm that was killed.
 *
 * @param {number} loops
 * @param {string[]} names   `rust`, and those that `test:node` takes
 * @returns {Promise<boolean>} whether all tests passed
 */
async function passesBesideBusyLoops(loops, names) {
  const parent = process.ppid
  setInterval(() => process.ppid === parent || process.exit(1), 500).unref()
  const workers = Array.from({ length: loops }, () => new Worker('for (;;);', { eval: true }))
  await Promise.all(workers.map((worker) => once(worker, 'online')))
  const nodeTests = names.filter((name) => name !== 'rust')
  const results = [
    !names.includes('rust') || (await passes('test:rust')),
    nodeTests.length === 0 || (await passes('test:node', '--', ...nodeTests)),
  ]
  await Promise.all(workers.map((worker) => worker.terminate()))
  return results.every(Boolean)
}

async function passes(...args) {
  const options = { cwd: path.join(__dirname, '../..'), stdio: 'inherit' }
  const [code] = await once(spawn('npm', ['run', '--silent', ...args], options), 'exit')
  return code === 0
}

module.exports = { passesBesideBusyLoops }
