'use strict'

// One of several processes that campaign for leadership during fault injection. It prints one JSON line
// for each interval in which it saw `state === 'held'`.

const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../../index.js')
const { now } = require('./clock.js')

/** A term is logged in parts of this many milliseconds, so that a kill hides little of it. */
const LOG_INTERVAL = 50

const { source, options, ttl } = JSON.parse(process.argv[2])
const name = 'leader'
const shutdown = new AbortController()
let term = 0

const emit = (event) => process.stdout.write(`${JSON.stringify(event)}\n`)

process.stdin.on('data', () => shutdown.abort())
process.stdin.on('end', () => process.exit())

/** Reads the state, not the signal, so that a leader that misses its loss keeps logging. */
async function serve(lock) {
  term += 1
  let part
  const flush = () => {
    if (part) emit({ is: 'hold', name, term, token: lock.fencingToken, ...part })
  }
  while (lock.state !== 'lost' && !shutdown.signal.aborted) {
    // The process may be paused anywhere. Both ends of a part lie between two readings of 'held'.
    const wasHeld = lock.state === 'held'
    const at = now()
    const until = at + lock.remaining
    if (wasHeld && lock.state === 'held') {
      part = { from: part?.from ?? at, to: at, until }
      if (at - part.from >= LOG_INTERVAL) {
        flush()
        part.from = at
      }
    } else {
      flush()
      part = undefined
    }
    await sleep(5)
  }
  flush()
}

async function main() {
  const locks = distLock(source, options)
  await locks.lead(name, { ttl, signal: shutdown.signal }, serve)
  if (!shutdown.signal.aborted) throw new Error('lead resolved before the shutdown')
  await locks.close()
  emit({ is: 'done' })
  process.exit()
}

main()
