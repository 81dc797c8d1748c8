'use strict'

// npm run test:stalls [-- --seed 1] [--at-once 4] [NAME…]
// npm run test:stalls -- --busy 6 [NAME…]
//
// Runs test files, a few at a time, while pausing some or all of their processes at random for up to half
// a second, as on an overloaded machine. Every file must still pass. Needs Linux.
//
// With --busy, the tests run beside that many busy loops instead, with their usual concurrency.
//
// A name is one that `test:node` takes, or with --busy also `rust`. The default is `main`.

const { spawn } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const { SIGSTOP } = require('node:os').constants.signals
const path = require('node:path')
const { setTimeout: sleep } = require('node:timers/promises')
const { parseArgs } = require('node:util')
const { fail } = require('../../scripts/progress.js')
const { testFiles } = require('../support/suites.js')
const { passesBesideBusyLoops } = require('./busy.js')
const { Random } = require('./random.js')

const TESTS = path.join(__dirname, '..')
/** The longest interval between two stalls and the longest stall, in milliseconds. */
const MAX_INTERVAL = 600
const MAX_STALL = 500

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    seed: { type: 'string', default: String(Date.now() % 1e6) },
    'at-once': { type: 'string', default: '4' },
    busy: { type: 'string' },
  },
})

/**
 * Returns a process and its descendants. Skips processes that are already stopped, and those with their own
 * terminal, where a stall would look like Ctrl-Z.
 */
function processTree(ancestor) {
  const ownTerminal = statusOf(process.pid)[4]
  const children = new Map()
  for (const pid of fs.readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
    const [state, parent, , , terminal] = statusOf(pid)
    if (state === undefined || state === 'T' || ![ownTerminal, '0'].includes(terminal)) continue
    children.set(parent, [...(children.get(parent) ?? []), pid])
  }
  const found = [String(ancestor)]
  for (const pid of found) found.push(...(children.get(pid) ?? []))
  return found
}

/** Returns a process's state, parent, group, session and terminal, or an empty array if it has exited. */
function statusOf(pid) {
  try {
    return fs
      .readFileSync(`/proc/${pid}/stat`, 'latin1')
      .replace(/^.*\) /s, '')
      .split(' ')
  } catch {
    return []
  }
}

/**
 * Whether a test has also stopped the process and must be the one to resume it. The second SIGSTOP stays
 * pending.
 */
function isStoppedTwice(pid) {
  try {
    const status = fs.readFileSync(`/proc/${pid}/status`, 'latin1')
    const pending = BigInt(`0x${/^ShdPnd:\s*(\w+)/m.exec(status)[1]}`)
    return /^State:\s*T/m.test(status) && (pending >> BigInt(SIGSTOP - 1)) % 2n === 1n
  } catch {
    return false
  }
}

function signal(pids, name) {
  for (const pid of pids) {
    try {
      process.kill(Number(pid), name)
    } catch {
      // The process has exited.
    }
  }
}

/** Pauses random processes until `child` exits. Returns the number of stalls. */
async function disturb(child, random) {
  let stalls = 0
  for (; child.exitCode === null && child.signalCode === null; stalls++) {
    await sleep(random.between(0, MAX_INTERVAL))
    const all = processTree(child.pid)
    const some = random.is(0.4) ? all : [...new Set([random.oneOf(all), random.oneOf(all)])]
    signal(some, 'SIGSTOP')
    await sleep(random.between(0, MAX_STALL))
    signal(
      some.filter((pid) => !isStoppedTwice(pid)),
      'SIGCONT',
    )
  }
  return stalls
}

async function run(file, random) {
  const exitCheck = `--require=${require.resolve('../support/exit-check.js')}`
  const child = spawn(process.execPath, ['--test', exitCheck, '--test-reporter=spec', file])
  let output = ''
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (output += text))
  const [[code], stalls] = await Promise.all([once(child, 'close'), disturb(child, random)])
  console.log(`${code === 0 ? 'passed' : 'FAILED'} ${path.relative(TESTS, file)}, ${stalls} stalls`)
  if (code === 0) return
  console.log(output)
  process.exitCode = 1
}

async function runWithStalls(names) {
  const files = testFiles(names).map((file) => path.join(TESTS, file))
  console.log(`seed ${values.seed}`)
  const left = files.entries()
  const runSome = async () => {
    for (const [at, file] of left) await run(file, new Random(Number(values.seed) + at))
  }
  await Promise.all(Array.from({ length: count('at-once') }, runSome))
}

function count(option) {
  const text = values[option]
  if (!/^[1-9]\d*$/.test(text)) fail(`--${option} must be a positive integer; got '${text}'`)
  return Number(text)
}

async function main() {
  const names = positionals.length > 0 ? positionals : ['main']
  if (values.busy === undefined) await runWithStalls(names)
  else if (!(await passesBesideBusyLoops(count('busy'), names))) process.exitCode = 1
}

main().catch((error) => fail(error.message))
