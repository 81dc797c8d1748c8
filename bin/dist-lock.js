#!/usr/bin/env node
'use strict'

// Entry point of the `dist-lock` command: runs `main`, flushes the output and exits.

const fs = require('node:fs')
const tty = require('node:tty')
const exitCodes = require('../lib/cli/exit-codes.js')
const { stderr, stdout } = require('../lib/cli/output.js')
const { SIGNALS, exitCodeOf, onSignal } = require('../lib/cli/signals.js')

// Modules preloaded through NODE_OPTIONS are meant for the child command. Their signal listeners
// must not terminate this process while the command is still running.
for (const name of SIGNALS) process.removeAllListeners(name)

// On exit, Node restores the terminal modes that it saw at startup, unless the descriptors are
// closed. It does so even while a pager uses the terminal or from the background, and it aborts if
// the terminal has hung up. After a crash they stay open, because the error is printed later.
const terminals = [0, 1, 2].filter((fd) => tty.isatty(fd))
const close = () => terminals.forEach((fd) => fs.closeSync(fd))
process.on('exit', close).on('uncaughtExceptionMonitor', () => process.off('exit', close))

start(process.argv.slice(2)).then(async (end) => {
  await Promise.all([stdout.written, stderr.written])
  // On Ctrl-C, a shell leaves its loop only if its child died from SIGINT. On Windows, re-raising
  // the signal would lose the exit code.
  if (end === 'SIGINT' && process.platform !== 'win32') process.kill(process.pid, end)
  // Exiting takes time, and a signal that arrives meanwhile must not replace the exit status.
  onSignal(() => {})
  // Exit without waiting for pending work, such as a connection attempt.
  process.exit(exitCodeOf(end))
})

async function start(argv) {
  let main
  try {
    main = require('../lib/cli/main.js').main
  } catch (error) {
    // The native addon is missing. The message explains how to install it.
    stderr.write(`${error.message}\n`)
    return exitCodes.BUG
  }
  return main(argv)
}
