'use strict'

// Signal handling: termination signals, Ctrl-Z, and shell exit codes.

const os = require('node:os')
const exitCodes = require('./exit-codes.js')

/** Signals that terminate a process unless it handles them. */
const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2', 'SIGALRM']

/**
 * Calls `listener` with the name of each signal that arrives, instead of ending the process.
 *
 * @param {(name: NodeJS.Signals) => void} listener
 * @returns {() => void} removes the listeners
 */
function onSignal(listener) {
  const listeners = SIGNALS.map((name) => [name, () => listener(name)])
  for (const [name, listener] of listeners) process.on(name, listener)
  return () => {
    for (const [name, listener] of listeners) process.removeListener(name, listener)
  }
}

/**
 * Calls `before` just before Ctrl-Z suspends this process, and `after` when it resumes.
 *
 * @param {() => Promise<boolean>} [mayStop]   called first; `false` cancels the suspension
 * @returns {() => void} removes the handler
 */
function onPause(before, after, mayStop) {
  let isDeciding = false
  const listen = () => process.on('SIGTSTP', pause)
  const ignore = () => void process.off('SIGTSTP', pause)
  async function pause() {
    if (isDeciding) return
    isDeciding = true
    const stops = !mayStop || (await mayStop())
    isDeciding = false
    if (!stops) return
    before()
    ignore()
    // With the listener removed, this suspends the process, unless no shell could resume it.
    process.kill(process.pid, 'SIGTSTP')
    listen()
    after()
  }
  listen()
  return ignore
}

/**
 * The exit code that a shell shows for a program.
 *
 * @param {number | NodeJS.Signals} end   its exit code, or the signal that ended it
 */
function exitCodeOf(end) {
  return typeof end === 'string' ? exitCodes.SIGNAL + os.constants.signals[end] : end
}

module.exports = { SIGNALS, exitCodeOf, onPause, onSignal }
