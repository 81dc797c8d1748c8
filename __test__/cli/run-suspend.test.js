'use strict'

// Ctrl-Z for `dist-lock run`, with commands that handle SIGTSTP themselves.
//
// Known limits that do not affect safety:
// - On a terminal, a process that does not stop on Ctrl-Z is stopped two seconds later, unless `fg` or
//   another signal comes first. Inside another `run`, it may stay stopped after `fg`.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { hasTerminals, shellOnTerminal } = require('../support/cli.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()
const skip = !hasTerminals && 'script(1) is not available'

/** Runs a Node program under a lock, and presses Ctrl-Z once it has started. */
async function paused(t, name, program, then) {
  const running = shellOnTerminal(t, `run ${name} -- "$NODE" -e "$WORK"; ${then}`, {
    DIST_LOCK_URL: redis.url,
    WORK: `(${program})(); console.log('runs')`,
  })
  await running.waitForOutput('runs')
  running.child.stdin.write('\x1a')
  return { running }
}

test('a command that is slow to suspend resumes after fg', { skip }, async (t) => {
  const slow = () => {
    const alive = setInterval(() => {}, 1000)
    process.once('SIGTSTP', async () => {
      for (let turn = 0; turn < 4; turn++) await new Promise((go) => setTimeout(go, 100))
      process.kill(process.pid, 'SIGTSTP')
      clearInterval(alive)
    })
  }

  const { running } = await paused(t, 'slow', slow, 'fg; echo ended with $?')

  await running.waitForOutput('ended with 0')
  assert.equal(await redis.command('EXISTS', 'lock:slow'), 0)
})

test('a command that ignores Ctrl-Z is suspended anyway', { skip }, async (t) => {
  const deaf = () => {
    setInterval(() => {}, 1000)
    process.on('SIGTSTP', () => {}).on('SIGCONT', () => process.exit(7))
  }

  const { running } = await paused(t, 'deaf', deaf, 'echo stopped; fg; echo ended with $?')

  assert.match((await running).stdout, /stopped.*ended with 7/s)
})

test('run does not suspend if its command exits instead', { skip }, async (t) => {
  const ending = () => {
    setInterval(() => {}, 1000)
    process.on('SIGTSTP', () => setTimeout(process.exit, 100, 7))
  }

  const { running } = await paused(t, 'ending', ending, 'echo ended with $?')

  assert.match((await running).stdout, /ended with 7/)
  assert.equal(await redis.command('EXISTS', 'lock:ending'), 0)
})

/** Ignores Ctrl-Z, and takes longer to exit after Ctrl-C than `run` waits for it to suspend. */
const tidy = () => {
  setInterval(() => {}, 1000)
  process.on('SIGTSTP', () => console.log('ignored'))
  process.on('SIGINT', () => setTimeout(process.exit, 3500, 7))
}

test(
  'run does not suspend if Ctrl-C follows, however long the cleanup takes',
  { skip },
  async (t) => {
    const { running } = await paused(t, 'tidy', tidy, 'echo ended with $?')
    await running.waitForOutput('ignored')

    running.child.stdin.write('\x03')

    assert.match((await running).stdout, /ended with 7/)
  },
)

/** Signal orderings that `run` can see on a busy machine. */
const ON_A_BUSY_MACHINE = {
  'handles Ctrl-C first': () => {
    process.kill(0, 'SIGINT')
    process.kill(0, 'SIGTSTP')
  },
  'stalls between them': () => {
    process.once('SIGTSTP', async () => {
      await new Promise(setImmediate)
      process.kill(0, 'SIGINT')
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2100)
    })
    process.kill(0, 'SIGTSTP')
  },
}

for (const [what, happen] of Object.entries(ON_A_BUSY_MACHINE)) {
  test(`run does not suspend after Ctrl-Z and Ctrl-C if it ${what}`, { skip }, async (t) => {
    const preload = `process.once('SIGURG', ${happen})`
    const run = `"$NODE" --import "$PRELOAD" "$PROGRAM" run '${what}' -- "$NODE" -e "$WORK"`

    const { stdout } = await shellOnTerminal(t, `${run}; echo ended with $?`, {
      DIST_LOCK_URL: redis.url,
      PRELOAD: `data:text/javascript,${encodeURIComponent(preload)}`,
      WORK: `(${tidy})(); process.kill(process.ppid, 'SIGURG')`,
    })

    assert.match(stdout, /ended with 7/)
  })
}
