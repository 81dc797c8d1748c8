'use strict'

const { spawn, spawnSync } = require('node:child_process')
const { once } = require('node:events')
const path = require('node:path')
require('./environment.js')

const PROGRAM = path.join(__dirname, '../../bin/dist-lock.js')

/** After this many milliseconds, the command is killed. */
const TIMEOUT = 60000

/** A shell command that exits after 30 seconds if nothing else terminates it. */
const LOOP = 'n=0; while [ $((n += 1)) -lt 600 ]; do sleep 0.05; done'
/** A shell command that survives SIGTERM. */
const STUBBORN = `trap 'echo got TERM' TERM; echo runs; ${LOOP}; echo survived`

/**
 * Starts `dist-lock` with these arguments.
 *
 * @param {{ after(fn: () => unknown): void }} t kills the command when it ends
 * @param {string[]} args
 * @param {Record<string, string>} [env]
 * @param {string} [program] the entry point, to test another version
 * @returns {Promise<{ code: number | null, signal: string | null, stdout: string, stderr: string }> &
 *   { child: import('node:child_process').ChildProcess, waitForOutput(text: string | RegExp): Promise<void> }}
 *   `waitForOutput` waits until this text appears on either stream
 */
function cli(t, args, env, program = PROGRAM) {
  return start(t, process.execPath, [program, ...args], env)
}

/** Like `cli`, but on a terminal provided by script(1). All output arrives on stdout. */
function cliOnTerminal(t, args, env) {
  const quoted = [process.execPath, PROGRAM, ...args].map(
    (arg) => `'${arg.replaceAll("'", "'\\''")}'`,
  )
  return onTerminal(t, quoted.join(' '), env)
}

/**
 * Runs a script on a terminal, in a shell with job control. The script can call `dist-lock run` as
 * `run`.
 */
function shellOnTerminal(t, script, env) {
  const all = `run() { "$NODE" "$PROGRAM" run "$@"; }; ${script}`
  const ours = { NODE: process.execPath, PROGRAM, SCRIPT: all }
  return onTerminal(t, 'sh -mc "$SCRIPT"', { ...env, ...ours })
}

/**
 * Sets SHELL because script(1) starts the user's shell, which may be missing. Uses `exec` because
 * not every shell execs its last command, and a waiting shell would receive Ctrl-C too.
 */
function onTerminal(t, command, env) {
  const args = ['-qec', `exec ${command}`, '/dev/null']
  return start(t, 'script', args, { SHELL: '/bin/sh', ...env })
}

const hasTerminals = spawnSync('script', ['-V']).status === 0

function start(t, file, args, env) {
  const child = spawn(file, args, { env: { ...process.env, ...env } })
  const limit = setTimeout(() => child.kill('SIGKILL'), TIMEOUT)
  t.after(() => child.kill('SIGKILL'))
  const output = { stdout: '', stderr: '' }
  const waiting = new Set()
  for (const name of ['stdout', 'stderr']) {
    child[name].setEncoding('utf8').on('data', (chunk) => {
      output[name] += chunk
      for (const check of waiting) check()
    })
  }
  const all = () => output.stdout + output.stderr
  const ended = once(child, 'close').then(([code, signal]) => {
    clearTimeout(limit)
    return { code, signal, ...output }
  })
  const waitForOutput = (text) =>
    new Promise((resolve, reject) => {
      const check = () => {
        if (!(text instanceof RegExp ? text.test(all()) : all().includes(text))) return
        waiting.delete(check)
        resolve()
      }
      waiting.add(check)
      ended.then(() => reject(new Error(`the command exited without printing ${text}:\n${all()}`)))
      check()
    })
  return Object.assign(ended, { child, waitForOutput })
}

/**
 * Runs a command line in this process, which is faster than spawning. Calls must not overlap.
 *
 * @param {string[]} args
 * @param {Record<string, string>} [env]
 * @returns {Promise<{ code: number | string, stdout: string, stderr: string }>}
 */
async function cliInProcess(args, env = {}) {
  const { main } = require('../../lib/cli/main.js')
  const outputs = require('../../lib/cli/output.js')
  const output = { stdout: '', stderr: '' }
  for (const name in output) outputs[name].write = (text) => (output[name] += text)
  const before = { ...process.env }
  Object.assign(process.env, env)
  try {
    return { code: await main(args), ...output }
  } finally {
    for (const name in env) delete process.env[name]
    Object.assign(process.env, before)
    for (const name in output) delete outputs[name].write
  }
}

module.exports = {
  LOOP,
  PROGRAM,
  STUBBORN,
  cliInProcess,
  cli,
  cliOnTerminal,
  shellOnTerminal,
  hasTerminals,
}
