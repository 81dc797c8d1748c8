'use strict'

const fs = require('node:fs')
const path = require('node:path')
const { scripts } = require('../../package.json')

/** The folders of `__test__/` that `npm run test:node` runs. */
const NODE_SUITES = scripts['test:node'].match(/(?<=__test__\/)[\w-]+/g)

/**
 * Lists the test files in these folders.
 *
 * @param {string[]} suites   folders of `__test__/`
 * @returns {string[]} paths relative to `__test__/`
 */
function testFiles(suites) {
  return suites.flatMap((suite) =>
    fs
      .readdirSync(path.join(__dirname, '..', suite))
      .filter((name) => name.endsWith('.test.js'))
      .map((name) => `${suite}/${name}`),
  )
}

module.exports = { NODE_SUITES, testFiles }
