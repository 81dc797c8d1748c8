'use strict'

// A process that has run out of file descriptors or threads: calls fail with the cause, and work
// again once the resource is available.

const assert = require('node:assert/strict')
const { execFileSync, spawnSync } = require('node:child_process')
const { test } = require('node:test')
const { runChild } = require('../support/child.js')
const { sharedRedis } = require('../support/redis.js')

const hasLimits = spawnSync('prlimit', ['--version']).status === 0

const redis = sharedRedis()

/** Threads are counted per user, but not for root. */
const NOBODY = 65534
const user = process.getuid?.() === 0 ? { uid: NOBODY } : {}

/** Sets a soft limit of a child: `nofile` or `nproc`. */
function limit(pid, what, most) {
  execFileSync('prlimit', [`--${what}=${most}:`, `--pid=${pid}`], user)
}

/** Runs in the child, and reports the outcome of each kind of call. */
async function outcomes({ distLock, url, name, uid, send, waitFor }) {
  const uncaught = []
  process.on('uncaughtException', (error) => uncaught.push(error.message))
  const options = { connectTimeout: 300 }
  const locks = distLock(url, options)
  const calls = {
    acquire: () => locks.acquire(name, { timeout: options.connectTimeout }),
    several: () => locks.acquire([`${name} 1`, `${name} 2`], { timeout: options.connectTimeout }),
    request: () => locks.request(`${name} 3`, () => 'done'),
    info: () => locks.info(),
  }
  const all = () =>
    Promise.all(
      Object.entries(calls).map(async ([name, call]) => {
        const outcome = await call().then(
          (value) => (value ? 'works' : 'taken'),
          (error) => [error.name, error.code, error.cause?.code, error.message],
        )
        return [name, outcome]
      }),
    )

  if (uid) process.setuid(uid)
  send('ready', process.pid)
  await waitFor('limited')
  const open = []
  const fs = require('node:fs')
  try {
    while (open.length < 300) open.push(fs.openSync('/dev/null'))
  } catch {
    // The descriptors are exhausted.
  }
  const short = await all()
  open.forEach((descriptor) => fs.closeSync(descriptor))
  send('short', Object.fromEntries(short), uncaught)
  await waitFor('free')
  options.connectTimeout = 10000
  send('free', Object.fromEntries(await all()), uncaught)
}

for (const [missing, what, most, code, number] of [
  ['file descriptor', 'nofile', 200, 'EMFILE', 24],
  ['thread', 'nproc', 1, 'EAGAIN', 11],
]) {
  test(`the first calls fail if no ${missing} is available, and later calls work`, async (t) => {
    if (!hasLimits) return t.skip('there is no prlimit(1) here')
    const child = runChild(t, { url: redis.url, name: missing, ...user }, outcomes)
    const [, pid] = await child.waitFor('ready')
    limit(pid, what, most)
    child.send('limited')

    const [, short, uncaught] = await child.waitFor('short')
    limit(pid, what, 4096)
    child.send('free')
    const [, free, uncaughtLater] = await child.waitFor('free')

    // The text of the OS error depends on the C library, so only its number is checked.
    const facts = new RegExp(`thread.*\\(os error ${number}\\)$`)
    for (const outcome of Object.values(short)) assert.match(outcome.pop(), facts)
    const failed = ['LockError', 'ERR_LOCK_UNREACHABLE', code]
    assert.deepEqual(short, { acquire: failed, several: failed, request: failed, info: failed })
    const works = 'works'
    assert.deepEqual(free, { acquire: works, several: works, request: works, info: works })
    assert.deepEqual([uncaught, uncaughtLater], [[], []])
    assert.equal((await child).errors, '')
  })
}

test('a DNS lookup needs a thread, and the call reports the cause if none is available', async (t) => {
  if (!hasLimits) return t.skip('there is no prlimit(1) here')
  const url = `redis://localhost:${redis.port}`
  const child = runChild(t, { url, ...user }, async ({ distLock, url, uid, send, waitFor }) => {
    if (uid) process.setuid(uid)
    await distLock('memory:').acquire('a')
    const locks = distLock(url, { connectTimeout: 1200 })
    const acquire = () => locks.acquire('e').then(Boolean, (error) => [error.code, error.message])
    send('ready', process.pid)
    await waitFor('limited')
    send('short', await acquire())
    await waitFor('free')
    send('free', await acquire())
  })
  const [, pid] = await child.waitFor('ready')
  limit(pid, 'nproc', 1)
  child.send('limited')

  const [, [code, message]] = await child.waitFor('short')
  limit(pid, 'nproc', 4096)
  child.send('free')

  assert.equal(code, 'ERR_LOCK_UNREACHABLE')
  assert.match(message, /localhost:\d+: Resource temporarily unavailable/)
  assert.deepEqual(await child.waitFor('free'), ['free', true])
  assert.equal((await child).errors, '')
})
