// @ts-check
'use strict'

// Also runs on Windows. `startRedis` does not work there, so TEST_REDIS_PORT can name the port of
// a running server on 127.0.0.1.

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const { promisify } = require('node:util')
const { openConnection } = require('../support/connection.js')
const { managerFor } = require('../support/manager.js')
const { install, packAll } = require('../support/packing.js')
const { queued } = require('../support/queue.js')
const { startRedis } = require('../support/redis.js')

const WAITER = `
  const [url, name] = process.argv.slice(1)
  const locks = require('dist-lock')(url)
  locks.request(name, (lock) => console.log('%j', lock.fencingToken)).then(() => locks.close())`

test('the installed package queues in Redis, and gets the lock when another process releases it', async (t) => {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-installed-'))
  t.after(() => fs.rmSync(directory, { recursive: true, force: true, maxRetries: 5 }))
  const project = path.join(directory, 'project')
  const { main, addon } = packAll(directory)
  install(project, main, addon)

  const port = Number(process.env.TEST_REDIS_PORT ?? (await startRedis(t)).port)
  const url = `redis://127.0.0.1:${port}`
  const redis = await openConnection({ host: '127.0.0.1', port })
  t.after(() => redis.close())
  const name = randomUUID()

  const { fencingToken, waiter } = await managerFor(t, url).request(
    name,
    async ({ fencingToken }) => {
      const options = { cwd: project, signal: t.signal }
      const waiter = promisify(execFile)(process.execPath, ['-e', WAITER, url, name], options)
      await queued(redis, 1, name)
      return { fencingToken, waiter }
    },
  )

  const { stdout } = await waiter
  assert.ok(
    Number(stdout) > fencingToken,
    `expected a fencing token above ${fencingToken}; got ${stdout}`,
  )
  assert.equal(await redis.command('EXISTS', `lock:${name}`), 0)
})
