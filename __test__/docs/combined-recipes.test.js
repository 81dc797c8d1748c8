'use strict'

// Runs the shutdown, handoff, cron and leader recipes together, in two processes.

const assert = require('node:assert/strict')
const { fork } = require('node:child_process')
const { once } = require('node:events')
const { createInterface } = require('node:readline')
const { test } = require('node:test')
const { eventually } = require('../support/outcome.js')
const { startProxy } = require('../support/proxy.js')
const { startRedis } = require('../support/redis.js')

async function startService(t, url) {
  const stdio = ['ignore', 'pipe', 'inherit', 'ipc']
  const child = fork(require.resolve('./recipes-service.js'), [url], { stdio })
  t.after(() => child.kill('SIGKILL'))
  const closed = once(child, 'close')
  const events = []
  createInterface(child.stdout).on('line', (line) => events.push(JSON.parse(line)))
  const all = (name) => events.filter(({ event }) => event === name)
  const waitFor = async (name) => (await eventually(() => all(name)[0], name)).value

  /** Sends a command, and returns the value of the first `event`. */
  function call(command, event, argument) {
    child.send([command, argument])
    return waitFor(event)
  }

  /** Sends SIGTERM twice while a job is running, and then lets the job finish. */
  async function stopDuring(job) {
    child.kill('SIGTERM')
    await waitFor('resigned')
    child.kill('SIGTERM')
    await call('ping', 'pong')
    await call('finish', `${job} finished`)
    assert.deepEqual(await closed, [0, null])
  }

  await waitFor('ready')
  return { all, waitFor, call, stopDuring }
}

test('the combined recipes run each job once, through a rolling restart and an outage', async (t) => {
  const redis = await startRedis(t)
  const proxy = await startProxy(t, redis)
  const isFree = async (name) => (await redis.command('EXISTS', `lock:${name}`)) === 0
  const minHoldEnds = () => eventually(() => isFree('nightly-backup'), 'minHold ends')
  const ada = await startService(t, redis.url)
  await ada.waitFor('tick')
  const bob = await startService(t, redis.url)

  // Ada restarts while she leads, runs the backup and has a job queued.
  const job = await ada.call('send', 'sent')
  await ada.call('cron', 'backup started')
  await bob.call('cron', 'cron ended')
  assert.deepEqual(bob.all('tick'), [])
  await ada.stopDuring('backup')
  assert.equal(await isFree('report'), false)
  await bob.waitFor('tick')
  const newAda = await startService(t, redis.url)

  // Bob restarts while he leads and runs that job.
  await bob.call('work', 'report started', job)
  await bob.stopDuring('report')
  await newAda.waitFor('tick')
  const newBob = await startService(t, proxy.url)

  // The sender of this job keeps running.
  await newBob.call('work', 'report started', await newAda.call('send', 'sent'))
  await newBob.call('finish', 'report finished')
  await eventually(() => isFree('report'), 'the report is released')

  // Bob is cut off from the start of the next backup until its lock is free again.
  await minHoldEnds()
  proxy.close()
  const skipped = newBob.call('cron', 'cron ended')
  await newAda.call('cron', 'backup started')
  await newAda.call('finish', 'backup finished')
  await minHoldEnds()
  await proxy.accept()
  assert.match(await skipped, /^ERR_LOCK_(UNREACHABLE|UNKNOWN)$/)

  const counts = (event) => [ada, bob, newAda, newBob].map(({ all }) => all(event).length)
  assert.deepEqual(counts('backup started'), [1, 0, 1, 0])
  assert.deepEqual(counts('report started'), [0, 1, 0, 1])
  assert.deepEqual(counts('lost'), [0, 0, 0, 0])
  assert.deepEqual(newBob.all('tick'), [])
})
