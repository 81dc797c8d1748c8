'use strict'

// npm run test:stalls [-- --seed 1] [--at-once 4] [file…]
//
// Runs test files, by default all, a few at once, while their processes stand still now and then, all
// of them or some, for up to half a second: as on a machine that has too much to do. Each must pass all the
// same. Needs Linux.

const { spawn } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const { SIGSTOP } = require('node:os').constants.signals
const path = require('node:path')
const { setTimeout: sleep } = require('node:timers/promises')
const { parseArgs } = require('node:util')
const { NODE_SUITES, testFiles } = require('../support/suites.js')
const { Random } = require('./random.js')

const TESTS = path.join(__dirname, '..')
/** Milliseconds between two stalls, and how long one is, at the most. */
const BETWEEN = 600
const LONGEST = 500

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    seed: { type: 'string', default: String(Date.now() % 1e6) },
    'at-once': { type: 'string', default: '4' },
  },
})

/**
 * A process and all that it has started, but those that somebody has stopped, and those on a terminal of their own:
 * there a stall would be taken for Ctrl-Z.
 */
function family(ancestor) {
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

/** Its state, parent, group, session and terminal; nothing, if it has ended. */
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

/** Whether a test has stopped it, too, and so is the one to wake it: the second SIGSTOP stays pending. */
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
      // It has ended.
    }
  }
}

/** Stops some of them at a time until `child` has ended. Says how often. */
async function disturb(child, chance) {
  let stalls = 0
  for (; child.exitCode === null && child.signalCode === null; stalls++) {
    await sleep(chance.between(0, BETWEEN))
    const all = family(child.pid)
    const some = chance.is(0.4) ? all : [...new Set([chance.oneOf(all), chance.oneOf(all)])]
    signal(some, 'SIGSTOP')
    await sleep(chance.between(0, LONGEST))
    signal(
      some.filter((pid) => !isStoppedTwice(pid)),
      'SIGCONT',
    )
  }
  return stalls
}

async function run(file, chance) {
  const child = spawn(process.execPath, ['--test', '--test-reporter=spec', file])
  let output = ''
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (output += text))
  const [[code], stalls] = await Promise.all([once(child, 'close'), disturb(child, chance)])
  console.log(`${code === 0 ? 'passed' : 'FAILED'} ${path.relative(TESTS, file)}, ${stalls} stalls`)
  if (code === 0) return
  console.log(output)
  process.exitCode = 1
}

async function main() {
  const all = testFiles(NODE_SUITES)
  const files = positionals.length > 0 ? positionals : all.map((name) => path.join(TESTS, name))
  console.log(`seed ${values.seed}`)
  const left = files.entries()
  const runSome = async () => {
    for (const [at, file] of left) await run(file, new Random(Number(values.seed) + at))
  }
  await Promise.all(Array.from({ length: Number(values['at-once']) }, runSome))
}

main()
