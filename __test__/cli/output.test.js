'use strict'

// How `dist-lock` handles full disks, closed pipes and shared pipes.

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const fs = require('node:fs')
const { test } = require('node:test')
const distLock = require('../..')
const { PROGRAM } = require('../support/cli.js')
const { eventually } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')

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

test('a write error exits with 74', async (t) => {
  if (!fs.existsSync('/dev/full')) return t.skip('/dev/full is not available')

  const { stdout, stderr } = await shell({}, '"$NODE" "$PROGRAM" help >/dev/full; echo $?')

  assert.equal(stdout, '74\n')
  assert.match(stderr, /^dist-lock: ENOSPC: .+\n$/)
})

test('ls exits with 141 if its reader closes the pipe', async (t) => {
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

test('a waiting run does not make a shared pipe non-blocking', async (t) => {
  const redis = await startRedis(t)
  const locks = distLock(redis.url)
  // More output than the pipe buffer holds, with a slow reader.
  const command = '$RUN a -- true & read go; seq 1 100000'
  const running = shell(redis, `$RUN a -- sh -c '${command}' | { read first; sleep 0.5; wc -l; }`)
  await eventually(async () => (await locks.query()).pending.length === 1, 'the second waits')

  running.stdin.end('go\n')

  const { stdout, stderr } = await running
  assert.equal(stderr, '')
  assert.equal(stdout.trim(), '99999')
})
