'use strict'

// The example under Exit in docs/limitations.md, in a project with a local installation. Whatever happens to the
// application, its script either stops or keeps its lock.

const assert = require('node:assert/strict')
const { spawn } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { text } = require('node:stream/consumers')
const { describe, test } = require('node:test')
const { exampleWith } = require('../support/blocks.js')
const { LOOP } = require('../support/cli.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')

/** A child of the shell does the work, until the file `finish` exists. */
const WORK = `(touch started; ${LOOP.replace('do', 'do [ -e finish ] && break;')}; echo finished) & wait`

/** Starts the example in its own process group. `output` resolves once all descendants have ended. */
async function start(t, script, keyPrefix = 'lock:') {
  const { url } = await startRedis(t)
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-child-'))
  t.after(() => fs.rmSync(folder, { recursive: true }))
  const at = (name) => path.join(folder, name)
  fs.mkdirSync(at('node_modules'))
  fs.symlinkSync(path.join(__dirname, '../..'), at('node_modules/dist-lock'))
  fs.writeFileSync(at('backup.sh'), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  const example = exampleWith('docs/limitations.md', './backup.sh')
    .replace('redis://localhost:6379', url)
    .replace("'lock:'", `'${keyPrefix}'`)
  const program = `
    process.on('SIGUSR2', () => { throw new Error('uncaught') })
    async function main() { ${example} }
    main().then(() => console.log('resolved'), (error) => console.log(error.message))`
  fs.writeFileSync(at('app.js'), program)

  const options = { cwd: folder, detached: true, stdio: ['ignore', 'pipe', 'ignore'] }
  const app = spawn(process.execPath, ['app.js'], options)
  return {
    app,
    locks: managerFor(t, url, { keyPrefix }),
    output: text(app.stdout),
    started: () => eventually(() => fs.existsSync(at('started')), 'the script starts'),
    finish: () => fs.writeFileSync(at('finish'), ''),
  }
}

describe('a child that holds its own lock', { concurrency: 2 }, () => {
  for (const [what, signal] of [
    ['SIGTERM', 'SIGTERM'],
    ['SIGKILL', 'SIGKILL'],
    ['an uncaught error', 'SIGUSR2'],
  ]) {
    test(`keeps it after ${what} has ended the application`, async (t) => {
      const { app, locks, output, started, finish } = await start(t, WORK)
      await started()

      app.kill(signal)
      await once(app, 'exit')

      assert.equal(await locks.acquire('backup', { timeout: 0 }), false)
      finish()
      assert.equal(await output, 'finished\n')
      assert.equal(await locks.getAcquiredLock('backup'), null)
    })
  }

  test('stops with the process group, as after a closed terminal', async (t) => {
    const { app, locks, output, started } = await start(t, WORK)
    await started()

    process.kill(-app.pid, 'SIGHUP')

    assert.equal(await output, '')
    assert.equal(await locks.getAcquiredLock('backup'), null)
  })

  test('stops after a loss', async (t) => {
    const { locks, output, started } = await start(t, WORK)
    await started()

    await locks.forceRelease('backup')

    assert.equal(await output, 'backup failed\n')
  })

  test('excludes an application whose key prefix is empty', async (t) => {
    const { locks, output, started, finish } = await start(t, WORK, '')
    await started()

    const lock = await locks.acquire('backup', { timeout: 0 })
    finish()

    assert.deepEqual([lock, await output], [false, 'finished\nresolved\n'])
  })

  test('reports the result of its script', async (t) => {
    assert.equal(await (await start(t, 'exit 0')).output, 'resolved\n')
    assert.equal(await (await start(t, 'exit 3')).output, 'backup failed\n')
  })
})
