'use strict'

// What `dist-lock` writes, and what it leaves alone.

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const fs = require('node:fs')
const path = require('node:path')
const { test } = require('node:test')
const distLock = require('../..')
const { eventually } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')

const PROGRAM = path.join(__dirname, '../../bin/dist-lock.js')

/** Runs a pipeline in which `$RUN` is `dist-lock run`. */
function shell(redis, script) {
  const env = { ...process.env, NODE: process.execPath, PROGRAM, DIST_LOCK_URL: redis.url }
  const all = script.replaceAll('$RUN', '"$NODE" "$PROGRAM" run')
  let child
  const ended = new Promise((resolve) => {
    child = execFile('sh', ['-c', all], { env }, (_, stdout, stderr) => resolve({ stdout, stderr }))
  })
  return Object.assign(ended, { stdin: child.stdin })
}

test('output that cannot be written is an error, unless nobody reads it', async (t) => {
  if (!fs.existsSync('/dev/full')) return t.skip('there is no /dev/full here')

  const { stdout, stderr } = await shell({}, '"$NODE" "$PROGRAM" help >/dev/full; echo $?')

  assert.equal(stdout, '74\n')
  assert.match(stderr, /^dist-lock: ENOSPC: .+\n$/)
})

test('a list of which only the beginning is read ends like any program whose reader is gone', async (t) => {
  const redis = await startRedis(t)
  const locks = "for i = 1, 5000 do redis.call('HSET', 'lock:' .. i, 'id', i) end"
  await redis.command('EVAL', locks, 0)

  const { stdout, stderr } = await shell(
    redis,
    '{ "$NODE" "$PROGRAM" ls; echo $? >&2; } | head -n 1',
  )

  assert.match(stdout, /^RESOURCE .+\n$/)
  assert.equal(stderr, '141\n')
})

test('a run that waits leaves the pipe alone that it shares with a command', async (t) => {
  const redis = await startRedis(t)
  const locks = distLock(redis.url)
  // More than a pipe holds, for a reader who takes his time.
  const command = '$RUN a -- true & read go; seq 1 100000'
  const running = shell(redis, `$RUN a -- sh -c '${command}' | { read first; sleep 0.5; wc -l; }`)
  await eventually(async () => (await locks.query()).pending.length === 1, 'the second waits')

  running.stdin.end('go\n')

  const { stdout, stderr } = await running
  assert.equal(stderr, '')
  assert.equal(stdout.trim(), '99999')
})
