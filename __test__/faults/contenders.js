'use strict'

const { spawn } = require('node:child_process')
const { once } = require('node:events')
const path = require('node:path')
const readline = require('node:readline')
const { setTimeout: sleep } = require('node:timers/promises')
const { now } = require('./clock.js')

/** Starts, pauses, kills and stops the contending processes. */
class Contenders {
  /** The errors of processes that exited unexpectedly. */
  crashes = []
  #history
  #random
  #data
  #program
  #running = new Map()
  #next = 0

  /**
   * @param {import('./history.js').History} history   receives their events
   * @param {import('./random.js').Random} random
   * @param {object} data   for the program
   * @param {string} [program]   the file that each process runs
   */
  constructor(history, random, data, program = 'contender.js') {
    this.#history = history
    this.#random = random
    this.#data = data
    this.#program = path.join(__dirname, program)
  }

  start() {
    const number = this.#next++
    const data = { ...this.#data, seed: Math.floor(this.#random.between(0, 2 ** 32)) }
    const child = spawn(process.execPath, [this.#program, JSON.stringify(data)])
    const contender = { number, child, isDone: false, isKilled: false, errors: '' }
    const lines = readline.createInterface({ input: child.stdout })
    lines.on('line', (line) => {
      const event = JSON.parse(line)
      if (event.is === 'done') contender.isDone = true
      this.#history.add(number, event)
    })
    child.stdin.on('error', () => {})
    child.stderr.setEncoding('utf8').on('data', (text) => (contender.errors += text))
    contender.ended = Promise.all([once(child, 'close'), once(lines, 'close')]).then(
      ([[code, signal]]) => {
        this.#running.delete(number)
        if (contender.isKilled) return this.#history.killed(number)
        if (contender.isStuck) return
        if (!contender.isDone || code !== 0) {
          this.crashes.push(contender.errors || signal || `code ${code}`)
        }
      },
    )
    this.#running.set(number, contender)
  }

  /** Throws if all processes have crashed. */
  assertAlive() {
    if (this.#running.size > 0) return
    throw new Error(`all processes have ended:\n${this.crashes.join('\n')}`)
  }

  /** Pauses the process with the `preferred` number if it is running, and otherwise a random one. */
  async pauseOne(milliseconds, preferred) {
    const { number, child } = this.#any(preferred)
    const from = now()
    child.kill('SIGSTOP')
    await sleep(milliseconds)
    child.kill('SIGCONT')
    this.#history.paused(number, from, now())
  }

  async replaceOne(preferred) {
    const contender = this.#any(preferred)
    contender.isKilled = true
    contender.child.kill('SIGKILL')
    await contender.ended
    this.start()
  }

  /** Lets each process finish its current work and exit. Returns how many had to be killed after `limit` ms. */
  async stop(limit) {
    const all = [...this.#running.values()]
    for (const { child } of all) child.stdin.write('stop\n')
    await Promise.race([
      Promise.all(all.map(({ ended }) => ended)),
      sleep(limit, undefined, { ref: false }),
    ])
    const stuck = [...this.#running.values()]
    for (const contender of stuck) {
      contender.isStuck = true
      contender.child.kill('SIGKILL')
    }
    await Promise.all(stuck.map(({ ended }) => ended))
    return stuck.length
  }

  kill() {
    for (const contender of this.#running.values()) {
      contender.isKilled = true
      contender.child.kill('SIGKILL')
    }
  }

  #any(preferred) {
    this.assertAlive()
    return this.#running.get(preferred) ?? this.#random.oneOf([...this.#running.values()])
  }
}

module.exports = { Contenders }
