'use strict'

const { spawn } = require('node:child_process')

/**
 * Kills a server and removes its directory even if the test process is killed. A watchdog shell does
 * so when its stdin closes, unless the server has already exited.
 */
function startWatchdog(child, dir) {
  const script = 'read -r ended || { kill -9 "$1"; rm -rf "$2"; }'
  const shell = spawn('sh', ['-c', script, 'sh', child.pid, dir], {
    stdio: ['pipe', 'ignore', 'ignore'],
    detached: true, // Ctrl-C must not reach it.
  })
  shell.unref()
  shell.stdin.unref()
  shell.stdin.on('error', () => {})
  child.once('exit', () => shell.stdin.end('ended\n'))
}

module.exports = { startWatchdog }
