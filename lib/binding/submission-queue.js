'use strict'

// Many calls go round in two halves. If everything under way crossed at once, each of the three threads involved
// (JavaScript's, tokio's, Redis's) would wait for the two others: 100 in flight crossed as 64 and 36, and only one
// thread worked at a time. So no more than half of what is under way crosses together, and while Redis is busy
// with one half, the other is on its way. With 100 in flight, this made 1.3 times as many locks, at the same cost
// on each thread; three or more parts made fewer, and below 32 in flight halves are not worth it.

const { nextTick } = require('../runtime/clock.js')
const { Float64Array } = require('../runtime/main-context.js')
const { SUBMISSION_FIELDS: FIELDS } = require('./protocol.js')

/** How many calls can cross together. */
const ROOM = 64
/** A batch is sent early once its strings are this long, far below the longest string of V8. */
const MAX_TEXT_LENGTH = 1 << 20
/** Smaller halves are not worth a crossing each. */
const FEWEST = 16

/** The calls of this tick, which cross into Rust together; `src/node/submission.rs` reads them. */
class Outbox {
  /** @type {(count: number, texts: string) => void} */
  submit
  /** Shared with Rust, which reads the calls from here. */
  numbers = new Float64Array(ROOM * FIELDS)
  #texts = ''
  #count = 0
  #most = ROOM
  #scheduled = false

  /**
   * Some of the `count` calls under way have ended, and others will follow. Those cross in two halves: while
   * Redis is busy with one, this thread and the tokio thread work on the other.
   */
  halve(count) {
    const half = Math.ceil(count / 2)
    this.#most = half < FEWEST ? ROOM : Math.min(half, ROOM)
  }

  acquire(call, operation, locker, key, owner, request, group) {
    const at = this.#put(call, operation, locker, key, owner)
    const numbers = this.numbers
    numbers[at + 3] = request.ttl
    numbers[at + 4] = request.retryDelay
    numbers[at + 5] = request.maxRetries
    numbers[at + 6] = request.timeout
    numbers[at + 7] = request.autoExtend ? request.maxHold : 0
    numbers[at + 8] = group
    numbers[at + 9] = request.sharing
    this.#added()
  }

  /** Any other call. Only some are about an id, and only one takes a time. */
  add(call, operation, locker, key, id = '', milliseconds = 0) {
    this.numbers[this.#put(call, operation, locker, key, id) + 3] = milliseconds
    this.#added()
  }

  /** Sends the calls now instead of at the end of the tick. */
  flush() {
    const count = this.#count
    const texts = this.#texts
    this.#count = 0
    this.#texts = ''
    if (count > 0) this.submit(count, texts)
  }

  #put(call, operation, locker, key, other) {
    const at = this.#count * FIELDS
    const numbers = this.numbers
    numbers[at] = call
    numbers[at + 1] = operation
    numbers[at + 2] = locker
    numbers[at + FIELDS - 2] = key.length
    numbers[at + FIELDS - 1] = other.length
    // The NULs keep surrogate halves of two texts from becoming one character.
    this.#texts += key + '\0' + other + '\0'
    return at
  }

  #added() {
    this.#count += 1
    if (this.#count >= this.#most || this.#texts.length > MAX_TEXT_LENGTH) return this.flush()
    if (this.#scheduled) return
    this.#scheduled = true
    nextTick(() => {
      this.#scheduled = false
      this.flush()
    })
  }
}

module.exports = { Outbox }
