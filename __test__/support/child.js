'use strict'

const { spawn } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const path = require('node:path')
const readline = require('node:readline')
const { Worker, parentPort, workerData } = require('node:worker_threads')

/** After this many milliseconds, a child is killed. */
const TIMEOUT = 60000

/**
 * Limits a child to two minutes of CPU time, so that a busy child ends even if its test is killed.
 */
const WITH_CPU_LIMIT = ['sh', '-c', 'ulimit -t 120; exec "$@"', 'sh']

/**
 * Runs a function as the main program of its own process, so that tests can see it crash, stay alive or use
 * threads.
 *
 *     const { code } = await runChild(t, { url }, async ({ distLock, send, url }) => {
 *       send('locked', (await distLock(url).acquire('a')).id)
 *     })
 *
 * The function is passed as source text, so it cannot use variables of the enclosing scope.
 *
 * @param {{ after(fn: () => unknown): void }} t kills the process when it ends
 * @param {Record<string, unknown>} data for the function, as JSON
 * @param {((here: any) => unknown) | string} main the function, or its source; gets `data`, `distLock`,
 *   `send(...words)`, `until(check)`, `waitFor(word)`, which waits for a message from the parent, and
 *   `thread(data, main)`, which starts a worker in the same way
 * @param {string[]} [flags] of Node
 * @param {string[]} [evaluator] the command that runs a program's source, if not Node
 * @returns {Promise<{ code: number | null, signal: string | null, messages: any[][], errors: string }> &
 *   { waitFor(word: any): Promise<any[]>, send(word: string): void, kill(signal: string): Promise<void> }}
 *   `waitFor` waits for a message that starts with `word`; `kill` waits for the signal's delivery
 */
function runChild(t, data, main, flags = [], evaluator = [process.execPath, ...flags, '--eval']) {
  const [command, ...args] = [...WITH_CPU_LIMIT, ...evaluator]
  const child = spawn(command, [...args, program(main, 'mainProgram', data)], {
    cwd: path.join(__dirname, '../..'),
    stdio: ['pipe', 'pipe', 'pipe'],
  })
  const end = () => child.kill('SIGKILL')
  const limit = setTimeout(end, TIMEOUT)
  t.after(end)
  // The process may have ended.
  child.stdin.on('error', () => {})

  const words = collectMessages((onMessage) => {
    readline
      .createInterface({ input: child.stdout })
      .on('line', (line) => onMessage(JSON.parse(line)))
  })
  let errors = ''
  child.stderr.setEncoding('utf8').on('data', (chunk) => (errors += chunk))

  const ended = once(child, 'close').then(([code, signal]) => {
    clearTimeout(limit)
    words.end(() => new Error(`the child exited with ${signal ?? code}\n${errors}`))
    return { code, signal, messages: words.messages, errors }
  })
  const send = (word) => child.stdin.write(`${JSON.stringify([word])}\n`)
  const kill = async (signal) => {
    child.kill(signal)
    if (signal === 'SIGKILL') await ended
    if (signal === 'SIGSTOP') await stopped(child.pid)
  }
  return Object.assign(ended, { waitFor: words.waitFor, send, kill })
}

/** Waits until a signal has stopped the process. */
async function stopped(pid) {
  if (!fs.existsSync('/proc/self/stat')) return // This system has no /proc to check.
  while (!/ T /.test(fs.readFileSync(`/proc/${pid}/stat`, 'latin1'))) {
    await new Promise(setImmediate)
  }
}

function program(main, kind, data = {}) {
  const here = `require(${JSON.stringify(__filename)}).${kind}(${JSON.stringify(data)})`
  return `(${main})(${here})`
}

/** Collects the messages of a child. `waitFor(word)` waits for one that starts with `word`. */
function collectMessages(start) {
  const messages = []
  const waiting = new Set()
  let exitError
  const settleWaiters = () => {
    for (const waiter of waiting) {
      const found = messages.find(([first]) => first === waiter.word)
      if (found) waiter.resolve(found)
      else if (exitError) waiter.reject(exitError())
    }
  }
  start((words) => {
    messages.push(words)
    settleWaiters()
  })
  return {
    messages,
    waitFor: (word) =>
      new Promise((resolve, reject) => {
        waiting.add({ word, resolve, reject })
        settleWaiters()
      }),
    end: (reason) => {
      exitError = reason
      settleWaiters()
    },
  }
}

/** The argument of a main program. */
function mainProgram(data) {
  const sendToParent = (...words) => process.stdout.write(`${JSON.stringify(words)}\n`)
  return { ...here(data, sendToParent), waitFor }
}

let input
let awaited = 0

/** Waits for a message from the parent, and keeps the process alive meanwhile. */
async function waitFor(word) {
  input ??= collectMessages(readMessages)
  if (awaited++ === 0) process.stdin.ref()
  try {
    return await input.waitFor(word)
  } finally {
    if (--awaited === 0) process.stdin.unref()
  }
}

function readMessages(onMessage) {
  readline
    .createInterface({ input: process.stdin })
    .on('line', (line) => onMessage(JSON.parse(line)))
}

/** The argument of a thread's program. */
function threadProgram() {
  return here(workerData, (...words) => parentPort.postMessage(words))
}

function here(data, send) {
  return { ...data, distLock: require('../../index.js'), send, until, thread }
}

/**
 * Starts a worker. `waitFor(word)` waits for a message from it that starts with `word`.
 *
 * @returns {Worker & { waitFor(word: any): Promise<any[]>, ended: Promise<number> }}
 */
function thread(data, main) {
  const worker = new Worker(program(main, 'threadProgram'), { eval: true, workerData: data })
  const words = collectMessages((onMessage) => worker.on('message', onMessage))
  const ended = new Promise((resolve) => worker.once('exit', resolve)).then((code) => {
    words.end(() => new Error(`the worker ended with ${code}`))
    return code
  })
  return Object.assign(worker, { waitFor: words.waitFor, ended })
}

/** Polls until `check` returns a truthy value. */
async function until(check, what = String(check)) {
  const end = Date.now() + 20000
  while (!(await check())) {
    if (Date.now() > end) throw new Error(`timed out waiting for: ${what}`)
    await new Promise((resolve) => setTimeout(resolve, 5))
  }
}

module.exports = { runChild, mainProgram, thread, threadProgram, until }
