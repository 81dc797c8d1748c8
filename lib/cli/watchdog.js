// @ts-check
'use strict'

// Stops the command if `dist-lock run` dies, because nothing renews its lock from then on.
//
// The watchdog is a shell in its own session, which costs far less than a second Node process. It
// reads snapshots of the process tree from a pipe. When the pipe closes, it passes the last one to
// `stop-orphans.js`. That file has to be on the disk, so package.json sets `preferUnplugged` for Yarn.

const { spawn } = require('node:child_process')
const path = require('node:path')
const { SIGNALS } = require('./signals.js')

/**
 * It ignores the signals that a supervisor may send to all processes before it kills `run`. It unsets
 * NODE_OPTIONS itself, because `spawn` adds the flags of Node's permission model to any environment.
 */
const SCRIPT = `trap '' ${SIGNALS.map((name) => name.replace('SIG', '')).join(' ')}
unset NODE_OPTIONS; tree=; while read -r line; do tree=$line; done
[ -z "$tree" ] || printf %s "$tree" | "$RUNTIME" "$PROGRAM" "$1"`

/**
 * Variables that are meant for the command alone. With TMOUT, `read` in bash times out as if `run` had
 * died. Others are kept, because Node may need them to start.
 */
const FOR_COMMAND = /^(TMOUT|SHELLOPTS|BASH_FUNC_.*)$/

/** Does nothing on a system without `/bin/sh`. */
class Watchdog {
  /** @type {import('node:child_process').ChildProcess | undefined} */
  #shell
  /** @type {Promise<unknown> | undefined} */
  #ended
  #lastLine = ''

  /** @param {number} killAfter   milliseconds between SIGTERM and SIGKILL */
  constructor(killAfter) {
    if (process.platform === 'win32') return
    const env = {
      ...Object.fromEntries(
        Object.entries(process.env).filter(([name]) => !FOR_COMMAND.test(name)),
      ),
      // As arguments, these paths would make `pkill -f dist-lock` kill the watchdog too.
      RUNTIME: process.execPath,
      PROGRAM: path.join(__dirname, 'stop-orphans.js'),
    }
    try {
      const shell = spawn('/bin/sh', ['-c', SCRIPT, 'watchdog', String(killAfter)], {
        cwd: '/',
        detached: true,
        env,
        stdio: ['pipe', 'ignore', 'ignore'],
      })
      this.#ended = new Promise((resolve) => shell.on('exit', resolve).on('error', resolve))
      shell.stdin.on('error', () => {})
      if (shell.pid !== undefined) this.#shell = shell
    } catch {
      // The system is out of resources. Starting the command reports that.
    }
  }

  /** @param {import('./process-tree.js').ProcessTree} tree   the processes to stop */
  update(tree) {
    const line = `${JSON.stringify(tree)}\n`
    if (line !== this.#lastLine) this.#shell?.stdin?.write(line)
    this.#lastLine = line
  }

  /** Ends the watchdog without stopping anything. Awaiting this avoids leaving a zombie. */
  async dismiss() {
    this.#shell?.kill('SIGKILL')
    await this.#ended
  }
}

module.exports = { Watchdog }
