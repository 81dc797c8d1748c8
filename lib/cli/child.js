'use strict'

// The child process of `dist-lock run`: spawning, signal forwarding, suspension and termination.

const { spawn } = require('node:child_process')
const { randomUUID } = require('node:crypto')
const { setImmediate: nextTurn, setTimeout: sleep } = require('node:timers/promises')
const tty = require('node:tty')
const { ProcessTree } = require('./process-tree.js')
const { onPause } = require('./signals.js')
const { Watchdog } = require('./watchdog.js')

/**
 * On a terminal, the command stays in our process group: only the foreground group may read input.
 */
const hasTerminal = [0, 1, 2].some((fd) => tty.isatty(fd))
/**
 * Otherwise it gets its own group and session, so that signals also reach processes being forked.
 */
const hasGroup = !hasTerminal && process.platform !== 'win32'

/**
 * The terminal sends Ctrl-C and Ctrl-\ to the command, unless it left our group like timeout(1).
 */
const KEYBOARD_SIGNALS = ['SIGINT', 'SIGQUIT']

/** Minimum interval between checks for surviving processes, in milliseconds. */
const INTERVAL = 20

/**
 * Interval between scans of the process tree on a terminal, in milliseconds. By the time our SIGINT
 * handler runs, the command may have exited, and its descendants can no longer be identified.
 */
const SCAN_INTERVAL = 2000

/** Milliseconds that a program gets after Ctrl-Z to restore the terminal and suspend itself. */
const SUSPEND_GRACE = 2000

/** Milliseconds for which descendants may outlive the command before they are reported. */
const SURVIVOR_GRACE = 3000

/** A running command that inherits our stdio. */
class Child {
  /** The command and its descendants; `undefined` once they are no longer awaited. */
  #tree
  #isSignalled = false
  #isKilled = false
  #killTimer
  /**
   * Counts the events that cancel a pending suspension: SIGCONT, and signals sent to the command.
   */
  #wakeups = 0

  /** `undefined` if the command could not be started. */
  pid

  /**
   * Called at most once, if `ended` has been waiting for descendants for `SURVIVOR_GRACE`.
   *
   * @type {(pids: number[]) => void}
   */
  onSurvivors = () => {}

  /**
   * Resolves with the exit code or the terminating signal; rejects if the command cannot be
   * started. If we signalled the command or a signal killed it, this also waits for all
   * descendants: a shell may exit at once and leave children that still rely on the lock.
   *
   * @type {Promise<number | NodeJS.Signals>}
   */
  ended

  /**
   * @param {string[]} command
   * @param {Record<string, string | undefined>} env
   * @param {number} [orphanKillAfter]   milliseconds between SIGTERM and SIGKILL if this process dies
   */
  constructor([file, ...args], env, orphanKillAfter = 0) {
    // The lock is not renewed while we are suspended, so suspend every descendant, including those
    // that ignored Ctrl-Z or never received it.
    onPause(
      () => this.#tree?.signal('SIGSTOP'),
      () => this.#tree?.signal('SIGCONT'),
      () => this.#mayPause(),
    )
    if (hasTerminal) process.on('SIGCONT', () => (this.#wakeups += 1))
    // Once `process.stderr` has been used, Node's own listener throws if the terminal is closed.
    process.removeAllListeners('SIGWINCH')
    const mark = hasTerminal ? randomUUID() : undefined
    if (mark) env = { ...env, DIST_LOCK_RUN: mark }
    const watchdog = new Watchdog(orphanKillAfter)
    this.ended = new Promise((resolve, reject) => {
      // If `spawn` throws (for example E2BIG), `ended` rejects too.
      const child = spawn(file, args, { env, stdio: 'inherit', detached: hasGroup })
      child.once('error', reject)
      if (child.pid === undefined) return

      this.pid = child.pid
      this.#tree = new ProcessTree(this.pid, hasGroup, mark)
      // Before the first scan, which can be slow.
      watchdog.update(this.#tree)
      this.#tree.onChange = () => watchdog.update(this.#tree)
      this.#tree.identify()
      const scanTimer =
        hasTerminal && setInterval(() => this.#tree.signal(0), SCAN_INTERVAL).unref()
      child.once('close', async (code, signal) => {
        clearInterval(scanTimer)
        // After Ctrl-C, the command's exit may be reported before our own SIGINT.
        if (hasTerminal) await sleep(INTERVAL).then(nextTurn)
        if (this.#isSignalled || signal) await this.#waitForSurvivors()
        // The pid may be reused from now on, so it must not be signalled again.
        this.#tree = undefined
        resolve(signal ?? code)
      })
    }).finally(() => watchdog.dismiss())
  }

  /** Forwards a signal to the command and its descendants. */
  forward(signal) {
    this.#signal(signal, KEYBOARD_SIGNALS.includes(signal))
  }

  /**
   * Sends SIGTERM, and SIGKILL to any survivors after `killAfter` milliseconds.
   *
   * @returns {boolean} whether every process in the tree can be signalled
   */
  stop(killAfter) {
    // Some programs treat a second SIGTERM as a request to exit without cleanup.
    if (!this.#killTimer) {
      this.#signal('SIGTERM')
      this.#killTimer = setTimeout(() => {
        this.#isKilled = true
        this.#signal('SIGKILL')
      }, killAfter)
    }
    return this.#tree?.canSignal() ?? true
  }

  /**
   * Gives the processes that received Ctrl-Z time to suspend themselves. Returns whether to suspend
   * afterwards: `false` after `fg`, another signal, or the command's exit.
   */
  async #mayPause() {
    if (!hasTerminal) return true
    const end = performance.now() + SUSPEND_GRACE
    const before = this.#wakeups
    while (
      this.#wakeups === before &&
      this.#tree?.hasRunningForeground() &&
      performance.now() < end
    ) {
      await sleep(INTERVAL)
    }
    // After a stall of this process, timers fire before pending signals are handled.
    await nextTurn()
    return this.#wakeups === before && Boolean(this.#tree?.isAlive())
  }

  #signal(name, isFromKeyboard) {
    this.#isSignalled = true
    this.#wakeups += 1
    // Pending signals are delivered in numeric order, so a SIGTSTP that is handled next may have
    // been sent before this signal.
    setImmediate(() => (this.#wakeups += 1))
    this.#tree?.signal(name, isFromKeyboard)
    // A stopped process (after SIGTTIN, for example) handles no signal until it is continued.
    this.#tree?.signal('SIGCONT')
  }

  /** Waits until all descendants have exited. */
  async #waitForSurvivors() {
    let reportAt = performance.now() + SURVIVOR_GRACE
    for (;;) {
      const started = performance.now()
      if (!this.#tree.hasSurvivors()) break
      if (started >= reportAt) {
        reportAt = Infinity
        this.onSurvivors(this.#tree.pids)
      }
      // A process that was being forked may have missed the first SIGKILL.
      if (this.#isKilled) this.#tree.signal('SIGKILL')
      // A scan takes longer on a host with many processes.
      await sleep(Math.max(INTERVAL, 10 * (performance.now() - started)))
    }
    clearTimeout(this.#killTimer)
  }
}

module.exports = { Child }
