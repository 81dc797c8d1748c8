'use strict'

const { spawn } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const { setImmediate: turn, setTimeout: sleep } = require('node:timers/promises')
const tty = require('node:tty')
const { ProcessTree } = require('./process-tree.js')
const { onPause } = require('./signals.js')

/** On a terminal, the command stays in our process group: only the one in front may read the keys. */
const hasTerminal = [0, 1, 2].some((fd) => tty.isatty(fd))
/** Elsewhere it gets a group and a session of its own, so that signals reach what it is just starting, too. */
const hasGroup = !hasTerminal && process.platform !== 'win32'

/** Ctrl-C and Ctrl-\ reach the command by themselves, unless it has left our process group, as timeout(1) does. */
const KEYS = ['SIGINT', 'SIGQUIT']

/** The shortest time between two looks at what is left, in milliseconds. */
const INTERVAL = 20

/**
 * On a terminal, milliseconds between two looks at what the command has started. When we hear of Ctrl-C, the command
 * may have ended already, and then it is too late to find that out.
 */
const LOOK_INTERVAL = 2000

/** Milliseconds that a program has after Ctrl-Z to restore the terminal, and stop. */
const TO_STOP = 2000

/** A running command, with our input and output. */
class Child {
  /** The command with all that it has started, as long as we wait for it. */
  #family
  #isSignalled = false
  #isKilled = false
  #killing
  /** How often it was told to go on. */
  #wakings = 0

  /** `undefined` if the command could not be started. */
  pid

  /**
   * Its exit code, or the signal that ended it; rejects if it cannot be run. Once we have sent it a signal, or
   * one has ended it, this waits for all that it has started: a shell may end at once, and leave its commands behind, which still
   * work under the lock.
   *
   * @type {Promise<number | NodeJS.Signals>}
   */
  ended

  /**
   * @param {string[]} command
   * @param {Record<string, string | undefined>} env
   */
  constructor([file, ...args], env) {
    // While we are stopped, nobody renews the lock, so all must stop, even those that ignore the key or did not get it.
    onPause(
      () => this.#family?.signal('SIGSTOP'),
      () => this.#family?.signal('SIGCONT'),
      () => this.#mayPause(),
    )
    if (hasTerminal) process.on('SIGCONT', () => (this.#wakings += 1))
    // If anything has used `process.stderr`, Node's own listener throws once the terminal is gone.
    process.removeAllListeners('SIGWINCH')
    const mark = hasTerminal ? randomUUID() : undefined
    if (mark) env = { ...env, DIST_LOCK_RUN: mark }
    this.ended = new Promise((resolve, reject) => {
      // If this throws (because of arguments that are too long), `ended` rejects, too.
      const child = spawn(file, args, { env, stdio: 'inherit', detached: hasGroup })
      child.once('error', reject)
      if (child.pid === undefined) return

      this.pid = child.pid
      this.#family = new ProcessTree(this.pid, hasGroup, mark)
      const looking =
        hasTerminal && setInterval(() => this.#family.signal(0), LOOK_INTERVAL).unref()
      child.once('close', async (code, signal) => {
        clearInterval(looking)
        // After Ctrl-C, we may hear of its end first.
        if (hasTerminal) await sleep(INTERVAL).then(turn)
        if (this.#isSignalled || signal) await this.#left()
        // Another process may get its id now, which must get no signals from us.
        this.#family = undefined
        resolve(signal ?? code)
      })
    })
  }

  /** Passes a signal on. */
  forward(signal) {
    this.#signal(signal, KEYS.includes(signal))
  }

  /**
   * Asks the command to end, and kills what is left of it after `killAfter` milliseconds.
   *
   * @returns {boolean} whether that reaches all of it
   */
  stop(killAfter) {
    // Some programs take a second one as an order to stop without cleaning up.
    if (!this.#killing) {
      this.#signal('SIGTERM')
      this.#killing = setTimeout(() => {
        this.#isKilled = true
        this.#signal('SIGKILL')
      }, killAfter)
    }
    return this.#family?.canSignal() ?? true
  }

  /**
   * Leaves those who got Ctrl-Z a moment to stop by themselves. Returns whether the pause is still wanted then: not after
   * `fg`, another signal, or the end of the command.
   */
  async #mayPause() {
    if (!hasTerminal) return true
    const end = performance.now() + TO_STOP
    const before = this.#wakings
    while (this.#wakings === before && this.#family?.ignoresKey() && performance.now() < end) {
      await sleep(INTERVAL)
    }
    // If we stood still, timers come before the signals that have arrived.
    await turn()
    return this.#wakings === before && Boolean(this.#family?.isAlive())
  }

  #signal(name, isKey) {
    this.#isSignalled = true
    this.#wakings += 1
    // Signals that wait together are heard by their numbers: a Ctrl-Z that is heard next may have come before this one.
    setImmediate(() => (this.#wakings += 1))
    this.#family?.signal(name, isKey)
    // What has been stopped, as for reading from a terminal that is not its own, hears nothing before it goes on.
    this.#family?.signal('SIGCONT')
  }

  /** Waits until nothing is left. */
  async #left() {
    for (;;) {
      const started = performance.now()
      if (!this.#family.hasSurvivors()) break
      // What was just starting has missed it.
      if (this.#isKilled) this.#family.signal('SIGKILL')
      // To look takes longer where there are many processes.
      await sleep(Math.max(INTERVAL, 10 * (performance.now() - started)))
    }
    clearTimeout(this.#killing)
  }
}

module.exports = { Child }
