'use strict'

const { clearInterval, setInterval } = require('../runtime/clock.js')
const engine = require('../binding/engine.js')
const { closed } = require('../errors.js')
const { closeLockers } = require('../binding/lockers.js')

/**
 * When the program closes its client, our connection closes too, and pending calls end. Not every client
 * reports every way of being closed, so while there are calls, a timer also checks. It keeps no process
 * alive.
 */

/** Milliseconds between two checks. */
const INTERVAL = 25
/** For how many checks a command that was under way when its client closed may still be answered. */
const GRACE = 40
/** After so many checks, those without calls are sorted out. A burst leaves a long table of calls to go through. */
const SORTING = 40

let timer
let checks = 0
/** Sources with a client and recent calls. `last` is the source of the latest call, which saves a look-up. */
const watched = new Set()
let last

/**
 * Makes sure that the timer runs while this call is pending, if it has a client.
 *
 * @param {import('./calls.js').Call} call
 */
function watch(call) {
  const { source } = call.manager
  if (source === last || !source.canClose) return
  last = source
  watched.add(source)
  timer ??= setInterval(look, INTERVAL).unref()
}

function look() {
  last = undefined
  for (const source of watched) {
    if (source.closed()) endCallsOf(source)
  }
  checks = (checks + 1) % SORTING
  if (checks === 0) sortOut()
  if (watched.size > 0) return
  clearInterval(timer)
  timer = undefined
}

function sortOut() {
  const calling = new Set(engine.calls.map((call) => call?.manager.source))
  for (const source of watched) {
    if (!calling.has(source)) watched.delete(source)
  }
}

function endCallsOf(source) {
  for (const call of engine.calls) if (call?.manager.source === source) end(call)
}

/** Waiting calls end at once. Others get time, such as the last release of a program that quits. */
function end(call) {
  call.closedPolls += 1
  if (call.waits || call.closedPolls > GRACE) engine.cancel(call, closed(call.resource))
}

/** Closes our connections of a source when its client is closed. */
function closeWith(source) {
  if (closing.has(source)) return
  closing.add(source)
  source.onEnd(() => {
    if (!source.closed()) return
    // First, or a lock could still arrive, and would be renewed for a program that cannot release it.
    endCallsOf(source)
    closeLockers(source)
  })
}

const closing = new WeakSet()

module.exports = { closeWith, watch }
