'use strict'

const { fork } = require('node:child_process')
const { once } = require('node:events')
const path = require('node:path')
const { eventually } = require('../support/outcome.js')
require('../support/environment.js')

/**
 * Starts a process of the given version, in which a test can run functions:
 *
 *     const { run } = startProcess(t, TODAY, redis.url)
 *     const token = await run(async ({ locks }, name) => (await locks.acquire(name)).fencingToken, 'a')
 *
 * The functions are sent as source text, so they see only their arguments. The first argument has `distLock`,
 * `locks`, `url`, `require`, `kept` (an object that lives as long as the process) and `connect()` (opens a
 * raw Redis connection). The other arguments of `run` follow, passed as JSON.
 *
 * @param {{ after(fn: () => unknown): void }} t kills the process when it ends
 * @param {import('./versions.js').Version} version
 * @param {string} url
 */
function startProcess(t, version, url) {
  const child = fork(path.join(__dirname, 'program.js'), [version.folder, url])
  const ended = once(child, 'exit')
  const calls = new Map()
  const kill = async () => {
    child.kill('SIGKILL')
    await ended
  }
  t.after(kill)

  child.on('message', ({ number, value, error }) => {
    const { resolve, reject } = calls.get(number)
    calls.delete(number)
    if (error) reject(new Error(`in a process of ${version.name}: ${error}`))
    else resolve(value)
  })
  ended.then(([code, signal]) => {
    for (const { reject } of calls.values()) {
      reject(new Error(`a process of ${version.name} ended with ${signal ?? code}`))
    }
  })

  let count = 0
  const run = (main, ...args) =>
    new Promise((resolve, reject) => {
      const number = ++count
      calls.set(number, { resolve, reject })
      child.send({ number, main: String(main), args })
    })
  return {
    version,
    run,
    kill,
    /** Acquires a lock, stores it in `kept` under its owner's name, and returns its fencing token. */
    take: (name, owner, options) => run(take, name, { ...options, owner }),
    /** Releases a lock that `take` acquired. */
    release: (owner) => run(({ kept }, owner) => kept[owner].release(), owner),
    /** Waits until this process sees `owner` as the lock's last waiter. */
    sees: (name, owner) =>
      eventually(async () => (await run(lastWaiter, name)) === owner, `${owner} waits for ${name}`),
  }
}

async function take({ locks, kept }, name, options) {
  // A delay so long that the lock can only arrive by handoff, never by a retry.
  const lock = await locks.acquire(name, { retryDelay: 600000, ...options })
  if (!lock) return false
  kept[options.owner] = lock
  return lock.fencingToken
}

async function lastWaiter({ locks }, name) {
  const { pending } = await locks.query()
  return pending.filter((waiter) => waiter.name === name).at(-1)?.owner
}

module.exports = { startProcess }
