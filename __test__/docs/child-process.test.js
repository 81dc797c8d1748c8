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

/** Lets a test end the application with an uncaught error. */
const PRELOAD = `process.on('SIGUSR2', () => { throw new Error('uncaught') })`

/**
 * Starts the example as printed, except for its URL and prefix, in its own process group. `output` and `error`
 * resolve once all descendants have ended.
 */
async function start(t, script, { keyPrefix = 'lock:', isBusy = false } = {}) {
  const { url } = await startRedis(t)
  const locks = managerFor(t, url, { keyPrefix })
  if (isBusy) await locks.acquire('backup', { ttl: 600_000 })
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-child-'))
  t.after(() => fs.rmSync(folder, { recursive: true }))
  const at = (name) => path.join(folder, name)
  fs.mkdirSync(at('node_modules'))
  fs.symlinkSync(path.join(__dirname, '../..'), at('node_modules/dist-lock'))
  fs.writeFileSync(at('backup.sh'), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  const example = exampleWith('docs/limitations.md', './backup.sh')
    .replace('redis://localhost:6379', url)
    .replace("'lock:'", `'${keyPrefix}'`)
  fs.writeFileSync(at('app.mjs'), example)
  fs.writeFileSync(at('preload.cjs'), PRELOAD)

  const options = { cwd: folder, detached: true, stdio: ['ignore', 'pipe', 'pipe'] }
  const app = spawn(process.execPath, ['--require', './preload.cjs', 'app.mjs'], options)
  return {
    app,
    locks,
    output: text(app.stdout),
    error: text(app.stderr).then((log) => /^\w*Error\b.*/m.exec(log)?.[0]),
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
    const { locks, output, error, started } = await start(t, WORK)
    await started()

    await locks.forceRelease('backup')

    assert.equal(await output, '')
    assert.match(await error, /backup failed.* 79$/)
  })

  test('does not wait for a busy lock', async (t) => {
    const { locks, output, error } = await start(t, 'echo started', { isBusy: true })
    let hasEnded = false
    error.then(() => (hasEnded = true))
    const waiters = async () => (await locks.query({ name: 'backup' })).pending.length

    await eventually(async () => hasEnded || (await waiters()), 'the child ends or queues')

    assert.equal(await waiters(), 0)
    assert.equal(await output, '')
    assert.match(await error, /backup failed.* 75$/)
  })

  test('excludes an application whose key prefix is empty', async (t) => {
    const { locks, output, error, started, finish } = await start(t, WORK, { keyPrefix: '' })
    await started()

    const lock = await locks.acquire('backup', { timeout: 0 })
    finish()

    assert.deepEqual([lock, await output, await error], [false, 'finished\n', undefined])
  })

  test('reports the result of its script', async (t) => {
    const { output, error } = await start(t, 'echo finished')
    assert.deepEqual([await output, await error], ['finished\n', undefined])
    assert.match(await (await start(t, 'exit 3')).error, /backup failed.* 3$/)
  })
})
