'use strict'

// The example under Exit in docs/limitations.md, with a shell script whose own child does the work.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const { exampleWith } = require('../support/blocks.js')
const { runChild } = require('../support/child.js')

/** The worker keeps the output open, so the program's result arrives only when it has ended. */
const SLOW = `sh -c 'echo [\\"started\\"]; sleep 30; echo [\\"survived\\"]' & wait`

/** Runs the example with this script, and evaluates `interrupt` once the script reports its start. */
async function run(t, script, interrupt) {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-child-'))
  t.after(() => fs.rmSync(folder, { recursive: true }))
  if (script) {
    fs.writeFileSync(path.join(folder, 'backup.sh'), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  }
  const main = `async ({ distLock, folder, send, waitFor }) => {
    process.chdir(folder)
    const locks = distLock('memory:')
    ${interrupt ? `waitFor('interrupt').then(() => { ${interrupt} })` : ''}
    try {
      ${exampleWith('docs/limitations.md', 'detached')}
      send('resolved')
    } catch (error) {
      send(error.cause?.code ?? error.code ?? error.message)
    }
  }`

  const program = runChild(t, { folder }, main)
  if (interrupt) {
    await program.waitFor('started')
    program.send('interrupt')
  }
  const { code, messages } = await program
  return [code, ...messages.flat()]
}

for (const [title, interrupt, expected] of [
  ['process.exit()', 'process.exit()', [0, 'started']],
  ['an uncaught error', 'throw new Error()', [1, 'started']],
  ['a lost lock', "locks.forceRelease('backup')", [0, 'started', 'ERR_LOCK_LOST']],
]) {
  test(`${title} stops the script's children`, async (t) => {
    assert.deepEqual(await run(t, SLOW, interrupt), expected)
  })
}

test('the request settles like the script', async (t) => {
  assert.deepEqual(await run(t, 'exit 0'), [0, 'resolved'])
  assert.deepEqual(await run(t, 'exit 3'), [0, 'backup failed'])
  assert.deepEqual(await run(t, undefined), [0, 'ENOENT'])
})
