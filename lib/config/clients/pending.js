'use strict'

/**
 * Finds the newest command of a kind in a client's queue, from which commands leave in order. Looks at each
 * command only once, however often it is asked.
 */
class Pending {
  #is
  #last
  #found
  /** How many commands are behind `#found`. Once the queue is that short, `#found` has left it. */
  #behind = 0

  /** @param {(command: any) => boolean} is */
  constructor(is) {
    this.#is = is
  }

  /**
   * @param {any} queue the client's own
   * @returns {any} the command, or undefined
   */
  in(queue) {
    const length = queue.length
    if (length === 0) return undefined

    const last = commandAt(queue, length - 1)
    if (last !== this.#last) this.#look(queue, length)
    this.#last = last
    return this.#found !== undefined && length > this.#behind ? this.#found : undefined
  }

  /** Searches from the back, where new commands are, to the last one seen before. */
  #look(queue, length) {
    for (let index = length - 1; index >= 0; index--) {
      const command = commandAt(queue, index)
      if (command === this.#last) {
        this.#behind += length - 1 - index
        return
      }
      if (this.#is(command)) {
        this.#found = command
        this.#behind = length - 1 - index
        return
      }
    }
    this.#found = undefined
  }
}

/** The command that came last into a queue. */
function newest(queue) {
  return queue.length > 0 ? commandAt(queue, queue.length - 1) : undefined
}

/** The clients use denque, double-ended-queue, arrays, or (node_redis 0 and 1) two stacks. */
function commandAt(queue, index) {
  if (Array.isArray(queue)) return queue[index]
  if (queue.get) return queue.get(index)
  const front = queue.head.length - queue.offset
  return index < front ? queue.head[queue.offset + index] : queue.tail[index - front]
}

module.exports = { Pending, newest }
