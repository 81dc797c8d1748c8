'use strict'

// `npm run demo`: six processes increment one counter in Redis, each with GET, a short pause and SET.
// Without a lock, they overwrite each other's work. With a lock, no increment is lost, although half of
// them still run dist-lock 2.
//
//     REDIS_URL=redis://… npm run demo     on your own server
//     REDIS_URL=memory: npm run demo       without Redis: six threads that share memory
//     npm run demo -- --short              a shorter run
//
// To see how a program uses a lock, read demo/worker.js and demo/guards.js.

const { openStore } = require('./demo/store.js')
const { runTeam } = require('./demo/team.js')
const { say, showProgress, showResult } = require('./demo/display.js')

const isShort = process.argv.includes('--short')

async function main(signal) {
  const store = await openStore()
  try {
    say(store.description)
    const unguarded = store.members.map(({ name }) => ({ name, guard: 'nothing' }))
    await act('Without a lock', { store, members: unguarded, seconds: isShort ? 1 : 2, signal })

    const { members } = store
    const lost = await act('With one lock', { store, members, seconds: isShort ? 2 : 8, signal })
    if (lost !== 0) process.exitCode = 1
  } finally {
    await store.close()
  }
}

/** Runs the workers for `seconds` and returns the number of lost increments. */
async function act(title, { store, members, seconds, signal }) {
  say(`\n${title}, for ${seconds} ${seconds === 1 ? 'second' : 'seconds'}`)
  await store.counter.write(0)

  const progress = showProgress(members)
  try {
    const { where } = store
    const { onTurn } = progress
    const outcome = await runTeam({ where, members, seconds, onTurn, signal })
    progress.end()
    return showResult(outcome, await store.counter.read())
  } finally {
    progress.end()
  }
}

/** Ctrl-C cleans up: no process, server or key is left behind. */
const interrupt = new AbortController()
for (const name of ['SIGINT', 'SIGTERM']) process.on(name, () => interrupt.abort())

main(interrupt.signal).catch((error) => {
  say(interrupt.signal.aborted ? '\nInterrupted.' : `\nThe demo failed: ${error.message}`)
  process.exitCode = interrupt.signal.aborted ? 130 : 1
})
