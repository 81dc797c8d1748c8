'use strict'

// One of several processes that contend for a few locks during fault injection. It prints one JSON line per
// event, with a timestamp from the machine's shared monotonic clock.

const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../../index.js')
const { Random } = require('./random.js')
const { now } = require('./clock.js')

const { source, options, names, workers, seed, ttl, longHolds } = JSON.parse(process.argv[2])
const locks = distLock(source, options)
const random = new Random(seed)
let isStopping = false
let nextCall = 0

const emit = (event) => process.stdout.write(`${JSON.stringify(event)}\n`)

process.stdin.on('data', () => (isStopping = true))
process.stdin.on('end', () => process.exit())

/** Makes a call and logs its start and outcome. `limit` is the longest that it may take. */
async function call(method, name, limit, make) {
  const number = nextCall++
  emit({ is: 'call', number, method, name, at: now(), limit })
  try {
    const value = await make()
    emit({ is: 'end', number, at: now(), outcome: value ? 'yes' : 'no' })
    return value
  } catch (error) {
    emit({ is: 'end', number, at: now(), outcome: error.code ?? String(error) })
    // Back off, so that a server that is down is not called in a tight loop.
    await sleep(20)
  }
}

/** The time limit for a call that has no timeout of its own. */
const DEFAULT_LIMIT = options.connectTimeout + options.commandTimeout

async function work(random) {
  while (!isStopping) {
    const name = random.oneOf(names)
    const timeout = random.oneOf([undefined, 0, 200, 1000, 3000])
    const autoExtend = random.is(0.3)
    const began = now()
    // An acquire without a timeout may wait for as long as others want the lock.
    const limit = timeout === undefined ? undefined : timeout || DEFAULT_LIMIT
    const lock = await call('acquire', name, limit, () =>
      locks.acquire(name, { ttl, timeout, autoExtend }),
    )
    if (lock) await hold(name, lock, autoExtend, began, random)
    else await sleep(random.between(0, 10))
  }
}

async function hold(name, lock, autoExtend, began, random) {
  const hold = { name, id: lock.id, token: lock.fencingToken, began }
  const from = now()
  let to = from
  let until = from
  if (lock.remaining === 0) return emit({ is: 'hold', ...hold, from, to, how: 'late' })
  // Log the grant now, in case this process is killed while it holds the lock.
  emit({ is: 'grant', ...hold, from })

  const holdUntil =
    from + (random.is(longHolds) ? random.between(0, 2 * ttl) : random.between(0, 10))
  const isReleased = random.is(0.995)
  const isExtended = random.is(0.1)
  /** Returns whether the lease is still valid, and if so extends the interval that will be logged. */
  const checkValidity = () => {
    const at = now()
    const { remaining } = lock
    if (remaining === 0) return false
    to = at
    until = at + remaining
    return true
  }
  const keepsHolding = () => now() < holdUntil || (!isReleased && !autoExtend)
  while (checkValidity() && !isStopping && keepsHolding()) await sleep(2)
  if (isExtended && checkValidity()) {
    await call('extend', name, DEFAULT_LIMIT, () =>
      lock.extend(random.oneOf([ttl / 2, ttl, 2 * ttl])),
    )
    await sleep(1)
  }
  const isHeld = checkValidity()
  const how = isHeld ? 'released' : 'over'
  emit({ is: 'hold', ...hold, from, to, until, seen: now(), how })
  if (isHeld || random.is(0.5)) await call('release', name, DEFAULT_LIMIT, () => lock.release())
}

async function main() {
  await Promise.all(Array.from({ length: workers }, () => work(random.fork())))
  await locks.close({ release: true })
  emit({ is: 'done' })
  process.exit()
}

main()
