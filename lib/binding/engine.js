'use strict'

const { nextTick, setImmediate } = require('../runtime/clock.js')
const { NativeEngine } = require('./native.js')
const { closed, failure } = require('../errors.js')
const { onExit } = require('../runtime/exit.js')
const { Float64Array, weakly } = require('../runtime/main-context.js')
const warnings = require('../diagnostics/warnings.js')
const { Outbox } = require('./submission-queue.js')
const { COMPLETION_FIELDS: FIELDS, ENDS, OUTCOMES, STATES } = require('./protocol.js')
const { callProvider, providerId } = require('./providers.js')

/**
 * Keeps the calls that wait for their completion, by number. One wake-up brings the completions of all
 * calls that are done. `src/node/outcome.rs` writes what is read here.
 */

/** Completions per crossing. Their texts are slices of one string, so one may keep all in memory. */
const ROOM = 128

const { GRANTED, NO, YES, HELD, FAILED, MODE, TEXT } = OUTCOMES
const { FIRST_NOTIFICATION, PROVIDER_REQUEST, ENDED, WARNING, PART } = OUTCOMES

const outbox = new Outbox()
const numbers = new Float64Array(1 + ROOM * FIELDS)
const wake = weakly(drain)
const native = new NativeEngine(wake, outbox.numbers, numbers)
outbox.submit = native.submitter()
// Now, since the first call may be made by a listener of `exit`. Weakly, since a test runner may drop this copy of the
// package: the outbox keeps it until then. An export would not, as bundlers remove those that nobody uses.
outbox.end = end
onExit(weakly(end))

/** @type {(import('../operations/calls.js').Call | undefined)[]} */
const calls = []
const unused = []

/** Functions that tell of what has come, in its order, and how many have been called. More may come while one runs. */
const news = []
let told = 0
/** The texts of the completions that are being read, and how far. */
let texts = ''
let position = 0

/**
 * Registers a call and returns its number, under which it must be submitted in the same tick.
 *
 * @param {import('../operations/calls.js').Call} call
 * @returns {number}
 */
function begin(call) {
  // Callers may be the only ones who still know this copy of the package, and nobody knows them while they wait.
  wake.kept = drain
  const number = unused.length > 0 ? unused.pop() : calls.length
  calls[number] = call
  return number
}

/** Ends a call early: it completes a little later, with `reason` as its error. */
function cancel(call, reason) {
  if (call.isCancelled) return
  call.isCancelled = true
  call.reason = reason
  if (call.isRequest) call.reject(reason)
  // At once, since the program may ask for the same lock next.
  if (call.answer === GRANTED) return call.rollBack(call.value)
  if (call.answer !== undefined || call.number === undefined) return
  outbox.flush()
  native.cancel(call.number)
}

let isDue = false

/** Takes what there is, a moment later. Rust calls this when the mailbox is no longer empty. */
function drain() {
  if (isDue) return
  isDue = true
  // Node calls this again only when all that follows is done. But a callback may run the event loop to wait for another
  // call, as with deasync.
  setImmediate(() => {
    isDue = false
    take(native.drain())
  })
}

/** Takes the completions in `numbers`, whose texts are `all`. */
function take(all) {
  outbox.halve(calls.length - unused.length)
  const [count] = numbers
  texts = all
  position = 0
  for (let at = 1; at <= count * FIELDS; at += FIELDS) news.push(read(at))
  // There may be more, but others need the event loop, too.
  if (count === ROOM) drain()
  while (told < news.length) {
    const tell = news[told++]
    // If the thread is terminated in a callback, Rust gives back the locks among those that are left.
    numbers[0] = news.length - told
    tell()
  }
  news.length = told = 0
}

/** Reads a completion, and returns a function that tells of it. */
function read(at) {
  const number = numbers[at]
  const outcome = numbers[at + 1]
  const value = numbers[at + 2]
  if (outcome < FIRST_NOTIFICATION) {
    const call = calls[number]
    call.answer = outcome
    call.value = valueOf(call, outcome, at)
    return () => complete(number)
  }
  const [first, second, third] = [0, 1, 2].map((index) => text(at, index))
  if (outcome === PROVIDER_REQUEST) return () => callProvider(native, number, value, first, second)
  if (outcome === ENDED) return () => ended(number, value)
  if (outcome === PART) return () => calls[number].part(first)
  // Later: a program's own `emitWarning` may throw.
  if (outcome === WARNING) return () => nextTick(warnings.warn, first, second, third)
  return () => warnings.publishConnectionState(first, value === 1, second)
}

/** What a call has ended with: its value, or the error. */
function valueOf(call, outcome, at) {
  const value = numbers[at + 2]
  const more = numbers[at + 3]
  if (outcome === GRANTED) return call.granted(text(at, 0), value, more, numbers[at + 4])
  if (outcome === YES) return call.done(value, more)
  if (outcome === NO) return false
  if (outcome === HELD) return call.held(text(at, 0), text(at, 1) ?? null, value, more)
  if (outcome === MODE) return call.mode(text(at, 0))
  if (outcome === TEXT) return text(at, 0)
  if (outcome !== FAILED) return null
  return failure(call.resource, [value, more], ...[0, 1, 2, 3].map((index) => text(at, index)))
}

function complete(number) {
  const call = calls[number]
  const { answer, value } = call
  // Its client may have been closed since, and then nobody could release the lock.
  if (answer === GRANTED && call.manager.source.closed()) cancel(call, closed(call.resource))
  // A request is not finished before its callback is called.
  if (!call.isRequest || answer !== GRANTED || call.isCancelled) finish(call)
  if (call.isCancelled) call.fail(call.reason)
  else if (answer === FAILED) call.fail(value)
  else call.succeed(value)
}

/** From now on, a call cannot be cancelled. */
function finish(call) {
  calls[call.number] = undefined
  unused.push(call.number)
  if (unused.length === calls.length) wake.kept = undefined
  call.ended?.()
}

/** The next text of a completion; texts must be read in order. */
function text(at, index) {
  const length = numbers[at + 5 + index]
  if (length < 0) return undefined
  const start = position
  position += length
  return texts.slice(start, position)
}

/** The watchers of locks, by the number with which Rust reports the end. */
const watchers = new Map()
let nextWatcher = 0

/**
 * Calls `watcher` once when a lock has ended.
 *
 * @param {number} locker
 * @param {string} id
 * @param {(reason: 'released' | 'gone' | 'over') => void} watcher   must not throw
 */
function watch(locker, id, watcher) {
  const number = nextWatcher
  nextWatcher = (nextWatcher + 1) % 2 ** 32
  watchers.set(number, watcher)
  native.watch(locker, id, number)
}

function ended(number, reason) {
  const watcher = watchers.get(number)
  watchers.delete(number)
  watcher(ENDS[reason])
}

/**
 * Opens a locker for `settings` and returns its number.
 *
 * @param {import('../config/settings.js').ConnectionSettings} settings
 * @param {Record<string, number>} options   of the connection, see `lib/config/options.js`
 */
function open(settings, options) {
  try {
    return native.open(forNative(settings, options))
  } catch (error) {
    // Rust found a mistake in the caller's settings, such as an invalid certificate.
    throw new TypeError(error.message, { cause: error })
  }
}

function forNative({ members, credentials, tls, sentinels, ...plain }, options) {
  return {
    ...plain,
    ...options,
    members: members?.map((member) => forNative(member, options)),
    provider: credentials && providerId(credentials),
    tls: tlsForNative(tls),
    sentinels: sentinels && { ...sentinels, tls: tlsForNative(sentinels.tls) },
  }
}

function tlsForNative(tls) {
  return tls?.judge ? { ...tls, judge: providerId(tls.judge) } : tls
}

function close(locker) {
  outbox.flush()
  native.close(locker)
}

/** Forgets a locker that was garbage-collected. */
function drop(locker) {
  native.dropLocker(locker)
}

/** The calls that `submitAfter` has not submitted yet, and what submits each. */
const delayed = new Map()

/**
 * Calls `submit` once `before` is settled, or the program ends: then nothing comes any more that it could wait for.
 *
 * @param {import('../operations/calls.js').Call} call
 * @param {Promise<void>} before
 * @param {() => void} submit
 */
async function submitAfter(call, before, submit) {
  delayed.set(call, submit)
  await before
  if (delayed.delete(call)) submit()
}

/** What nobody is left to take, such as the locks of requests, is given back. */
function end() {
  for (const submit of delayed.values()) submit()
  for (const call of calls) if (call?.answer === GRANTED) cancel(call)
  // So none is left for Rust to give back.
  numbers[0] = 0
  outbox.flush()
  native.end()
}

/** A holder asks about its lock: from a moment later on, this process hears if somebody takes one away. */
const rely = (locker) => native.rely(locker)

/** @returns {number} for how many more milliseconds the lock is certainly held */
const remaining = (locker, id) => native.remaining(locker, id)

/** @returns {'held' | 'suspect' | 'lost' | 'unknown' | 'released'} as far as its holder can know */
const state = (locker, id) => STATES[native.state(locker, id)]

/** @returns {'gone' | 'over'} how a lost lock ended */
const loss = (locker, id) => (native.isGone(locker, id) ? 'gone' : 'over')

/** @returns {number | undefined} the last ttl, in milliseconds */
function ttl(locker, id) {
  const milliseconds = native.ttl(locker, id)
  return milliseconds < 0 ? undefined : milliseconds
}

/** @returns {string} how the ids of a group of locks begin */
const client = (locker, group) => native.client(locker, group)

/** Stops renewing a lock. */
const stopRenewal = (locker, id) => native.stopRenewal(locker, id)

/** Does the same for a lock whose object was garbage-collected, so nobody can ask how it ended. */
const forget = (locker, id) => native.forget(locker, id)

/** @returns {[key: string, id: string][]} the locks that are held in a group */
function held(locker, group) {
  const texts = native.held(locker, group)
  return texts.flatMap((key, at) => (at % 2 === 0 ? [[key, texts[at + 1]]] : []))
}

/**
 * Stops renewing the locks of a manager that is closing, and returns those to release. Without `release`,
 * the locks of running Web Locks requests are still renewed.
 *
 * @param {{ number: number }[]} lockers
 * @param {number} group
 * @param {boolean} release
 * @returns {{ locker: number, key: string, id: string }[]}
 */
function closeGroup(lockers, group, release) {
  const numbers = lockers.map((locker) => locker.number)
  return native.closeGroup(numbers, group, release)
}

/** @returns {{ held: number, lost: number }} the numbers of locks in a group of all these lockers */
function census(lockers, group) {
  const numbers = lockers.map((locker) => locker.number)
  const [held, lost] = native.census(numbers, group)
  return { held, lost }
}

/** @returns {number} how many locks of a group were lost in a locker; no census counts them from now on */
const takeLost = (locker, group) => native.takeLost(locker, group)

module.exports = {
  begin,
  calls,
  cancel,
  census,
  client,
  close,
  closeGroup,
  delayed,
  drop,
  finish,
  forget,
  held,
  loss,
  open,
  outbox,
  rely,
  remaining,
  state,
  stopRenewal,
  submitAfter,
  takeLost,
  ttl,
  watch,
}
