// @ts-check
'use strict'

// The progress line of `dist-lock doctor --samples`.

const { stderr } = require('../output.js')

/** Milliseconds before the line appears, and between its updates. */
const INTERVAL = 1000

/** Counts samples on one line of stderr. It uses no escape sequences, so any terminal will do. */
class Progress {
  #total
  #count = 0
  #line = ''
  #drawnAt = performance.now()

  /** @param {number} total */
  constructor(total) {
    this.#total = total
  }

  advance() {
    this.#count += 1
    if (performance.now() - this.#drawnAt < INTERVAL) return
    this.#drawnAt = performance.now()
    this.#line = `${this.#count} of ${this.#total} samples`
    stderr.write(`${this.#line}\r`)
  }

  /** Await this before writing to stdout, which is not ordered with stderr. */
  async clear() {
    if (this.#line) stderr.write(`${' '.repeat(this.#line.length)}\r`)
    await stderr.written
  }
}

module.exports = { Progress }
