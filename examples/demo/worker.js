'use strict'

// One worker of the demo: a process, or a thread if there is no Redis. `team.js` starts it.

const { performance } = require('node:perf_hooks')
const { setTimeout: pause } = require('node:timers/promises')
const { parentPort, workerData } = require('node:worker_threads')
const { openCounter } = require('./counter.js')
const { guards } = require('./guards.js')

/** Milliseconds between the read and the write, and the longest pause between two increments. */
const WORK_TIME = 2
const MAX_PAUSE = 10

const { where, member } = workerData ?? JSON.parse(process.argv[2])

async function main() {
  const counter = openCounter(where)
  const guard = guards[member.guard](where)
  await counter.read() // Connects now, so that all workers start at the same time.

  const begun = received('begin')
  let isWorking = true
  received('finish').then(() => (isWorking = false))
  send('ready')
  await begun

  while (isWorking) {
    const requestedAt = performance.now()
    let waited
    await guard.run(member.name, async () => {
      waited = performance.now() - requestedAt
      await increment(counter)
    })
    send({ waited })
    await pause(Math.random() * MAX_PAUSE)
  }

  leave('done')
}

/** Loses updates if it runs concurrently. */
async function increment(counter) {
  const value = await counter.read()
  await pause(WORK_TIME)
  await counter.write(value + 1)
}

const port = parentPort ?? process

function send(message) {
  if (parentPort) parentPort.postMessage(message)
  else process.send(message)
}

function received(word) {
  return new Promise((resolve) => {
    port.on('message', (message) => message === word && resolve())
  })
}

/** Sends a last message. A process must not exit before it has been written. */
function leave(message) {
  if (!parentPort) return process.send(message, () => process.disconnect())
  parentPort.postMessage(message)
  parentPort.close()
}

// Ends the worker if the demo process exits.
process.on('disconnect', () => process.exit())

main()
