'use strict'

/** A seeded random number generator (mulberry32). */
class Random {
  #state

  constructor(seed) {
    this.#state = seed >>> 0
  }

  /** At least 0 and less than 1. */
  next() {
    this.#state = (this.#state + 0x6d2b79f5) | 0
    let mixed = Math.imul(this.#state ^ (this.#state >>> 15), 1 | this.#state)
    mixed = (mixed + Math.imul(mixed ^ (mixed >>> 7), 61 | mixed)) ^ mixed
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32
  }

  between(least, most) {
    return least + this.next() * (most - least)
  }

  is(probability) {
    return this.next() < probability
  }

  oneOf(choices) {
    return choices[Math.floor(this.next() * choices.length)]
  }

  /** Returns an independent generator. */
  fork() {
    return new Random(Math.floor(this.next() * 2 ** 32))
  }
}

/** The seeds of a property test: 1 to `defaultCount`, or only `SEED`, or `SEEDS` new ones. */
function* seeds(defaultCount) {
  const { SEED, SEEDS } = process.env
  const first = Number(SEED ?? (SEEDS ? Date.now() % 1e9 : 1))
  const count = Number(SEEDS ?? (SEED ? 1 : defaultCount))
  for (let seed = first; seed < first + count; seed++) yield seed
}

module.exports = { Random, seeds }
