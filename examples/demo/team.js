'use strict'

const { fork } = require('node:child_process')
const path = require('node:path')
const { setTimeout: sleep } = require('node:timers/promises')
const { Worker } = require('node:worker_threads')

const WORKER = path.join(__dirname, 'worker.js')

/**
 * Runs all members concurrently for `seconds`, each in its own process (or thread, if the
 * counter is in memory).
 *
 * @param {object} work
 * @param {import('./store.js').Where} work.where
 * @param {{ name: string, guard: string }[]} work.members
 * @param {number} work.seconds
 * @param {(name: string) => void} work.onTurn   called after each turn of a member
 * @param {AbortSignal} work.signal   aborts the run
 * @returns {Promise<Outcome>}
 *
 * @typedef {object} Outcome
 * @property {{ name: string, turns: number, longestWait: number }[]} results
 * @property {number} seconds   until the last member was done
 */
async function runTeam({ where, members, seconds, onTurn, signal }) {
  signal.throwIfAborted()
  const workers = members.map((member) => startWorker(where, member))
  const all = (word) => Promise.all(workers.map((worker) => received(worker, word)))
  const broadcast = (word) => workers.forEach((worker) => worker.send(word))
  const endAll = () => workers.forEach((worker) => worker.end())
  signal.addEventListener('abort', endAll)

  try {
    const results = workers.map(({ name, events }) => keepCount(name, events, onTurn))
    const done = all('done')
    // Rejects if any member exits early.
    await Promise.race([all('ready'), done])
    const begun = Date.now()
    broadcast('begin')
    await Promise.race([sleep(seconds * 1000, undefined, { ref: false }), done])
    broadcast('finish')
    await done
    const took = (Date.now() - begun) / 1000
    await Promise.all(workers.map((worker) => worker.ended))
    return { results, seconds: took }
  } finally {
    signal.removeEventListener('abort', endAll)
    endAll()
    await Promise.all(workers.map((worker) => worker.ended))
  }
}

function startWorker(where, member) {
  const { name } = member
  if (where.memory) {
    const thread = new Worker(WORKER, { workerData: { where, member } })
    const send = (word) => thread.postMessage(word)
    return {
      name,
      events: thread,
      ended: next(thread, 'exit'),
      send,
      end: () => thread.terminate(),
    }
  }
  const child = fork(WORKER, [JSON.stringify({ where, member })])
  const send = (word) => child.send(word)
  // On Windows, `exit` can come before the last messages.
  return { name, events: child, ended: next(child, 'close'), send, end: () => child.kill() }
}

function next(events, name) {
  return new Promise((resolve) => events.once(name, resolve))
}

/** Resolves when a member sends `word`, and rejects if it exits first. */
function received({ name, events, ended }, word) {
  return new Promise((resolve, reject) => {
    events.on('message', (message) => message === word && resolve())
    events.once('error', reject)
    ended.then(() => reject(new Error(`${name} ended before its work was done`)))
  })
}

function keepCount(name, events, onTurn) {
  const result = { name, turns: 0, longestWait: 0 }
  events.on('message', ({ waited }) => {
    if (waited === undefined) return
    result.turns += 1
    result.longestWait = Math.max(result.longestWait, waited)
    onTurn(name)
  })
  return result
}

module.exports = { runTeam }
