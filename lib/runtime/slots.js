// @ts-check
'use strict'

/** An empty collection keeps at most this many slots, so that a burst does not slow down `values`. */
const MAX_SPARE = 4096

/**
 * A collection whose items are addressed by small, reused numbers.
 *
 * It replaces a `Map` or `Set` for objects that live as long as one lock. V8 links each outgrown
 * hash table to its successor, so constant insertion and deletion makes all items survive into the
 * old generation, which multiplies the cost of garbage collection.
 *
 * @template T
 */
class Slots {
  /** @type {(T | undefined)[]} */
  #items = []
  /** @type {number[]} */
  #free = []

  get size() {
    return this.#items.length - this.#free.length
  }

  /**
   * @param {T} item
   * @returns {number} its number, until it is deleted
   */
  add(item) {
    const number = this.#free.pop() ?? this.#items.length
    this.#items[number] = item
    return number
  }

  /** @param {number} number */
  get(number) {
    return this.#items[number]
  }

  /** @param {number} number   of an item that has not been deleted yet */
  delete(number) {
    this.#items[number] = undefined
    this.#free.push(number)
    if (this.#free.length > MAX_SPARE && this.size === 0) [this.#items, this.#free] = [[], []]
  }

  /** A snapshot of the items, in no particular order. */
  values() {
    return this.#items.filter((item) => item !== undefined)
  }
}

module.exports = { Slots }
