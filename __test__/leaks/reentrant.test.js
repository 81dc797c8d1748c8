'use strict'

// A reentrant manager keeps nothing of a finished job, although later jobs inherit its async context.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { runChild } = require('../support/child.js')

/** Each job starts the next, and ends once that has started. Reports the heap's growth per job. */
async function runOverlappingJobs({ distLock, send, hasLeader }) {
  const [warmUp, total] = [2000, 8000]
  const locks = distLock('memory:', { reentrant: true })
  const sizes = []
  const consume = (number, onStart, onLast) =>
    locks.request(`message:${number}`, async () => {
      onStart()
      if (number === warmUp || number === total) {
        global.gc()
        sizes.push(process.memoryUsage().heapUsed)
      }
      if (hasLeader) await locks.request('consumer', () => {})
      if (number === total) onLast()
      else await new Promise((resolve) => consume(number + 1, resolve, onLast))
    })
  const run = () => new Promise((resolve) => consume(0, () => {}, resolve))

  await (hasLeader ? locks.lead('consumer', run) : run())

  send('grown', (sizes[1] - sizes[0]) / (total - warmUp))
}

for (const hasLeader of [false, true]) {
  test(`overlapping jobs use level memory ${hasLeader ? 'under' : 'without'} a leader`, async (t) => {
    const child = runChild(t, { hasLeader }, runOverlappingJobs, ['--expose-gc'])

    const bytes = (await child.waitFor('grown')).at(-1)

    assert.ok(bytes < 150, `${bytes} bytes per job`)
  })
}
