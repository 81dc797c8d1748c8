'use strict'

// `npm run test:released [-- --all]` tests the oldest and the newest release, or all releases.

const { spawnSync } = require('node:child_process')
const path = require('node:path')
const { fail } = require('../../scripts/progress.js')

const args = process.argv.slice(2)
const unknown = args.find((arg) => arg !== '--all')
if (unknown !== undefined) fail(`expected no argument or --all; got '${unknown}'`)

const options = {
  cwd: path.join(__dirname, '../..'),
  env: { ...process.env, TEST_RELEASES: args.includes('--all') ? 'all' : undefined },
  stdio: 'inherit',
}
for (const step of [['__test__/released/build.js'], ['scripts/test-node.js', 'released']]) {
  if (spawnSync(process.execPath, step, options).status !== 0) process.exit(1)
}
