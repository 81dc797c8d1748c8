'use strict'

// The bare client: records the commands that dist-lock sends, and has the Rust program in bare/
// replay them byte for byte. So it follows any change to the scripts, their arguments or the batch
// size.

const { execFileSync } = require('node:child_process')
const path = require('node:path')
const { parse } = require('../__test__/support/connection.js')
const { fail, runQuietly } = require('../scripts/progress.js')
const { findRust } = require('../scripts/rust.js')
const { startProxy } = require('./proxy.js')

const TARGET = path.join(__dirname, '..', 'target', 'bare')

function build() {
  findRust()
  const manifest = path.join(__dirname, 'bare', 'Cargo.toml')
  const args = ['--release', '--locked', '--manifest-path', manifest, '--target-dir', TARGET]
  if (!runQuietly('cargo', ['build', ...args])) fail('cargo build failed, see above')
}

function connect(url) {
  const recordings = new Map()
  return {
    async uncontended({ inFlight, duration }) {
      if (!recordings.has(inFlight)) recordings.set(inFlight, await record(url, inFlight))
      const input = recordings.get(inFlight)
      const program = path.join(TARGET, 'release', 'bare')
      return JSON.parse(execFileSync(program, [url, String(duration)], { input }))
    },
  }
}

/** Returns a RESP array with one `[number of locks, commands]` for each batch that dist-lock sends. */
async function record(url, inFlight) {
  const chunks = []
  const proxy = await startProxy(url, (bytes) => chunks.push(bytes))
  const takeCommands = () =>
    splitCommands(Buffer.concat(chunks.splice(0))).filter((command) => namesIn(command).length > 0)

  const locks = require('..')(proxy.url)
  const names = Array.from({ length: inFlight }, (_, index) => `bench:${index}`)
  const acquireAll = () => Promise.all(names.map((name) => locks.acquire(name)))

  // Subscribe now. A later subscription would check the held locks, and that would be recorded.
  await locks.info()
  // The first pass also loads the scripts.
  await Promise.all((await acquireAll()).map((lock) => lock.release()))
  takeCommands()

  const held = new Map((await acquireAll()).map((lock, index) => [names[index], lock]))
  const batches = []
  for (const acquire of takeCommands()) {
    const batch = namesIn(acquire)
    await Promise.all(batch.map((name) => held.get(name).release()))
    batches.push(respArray([`:${batch.length}\r\n`, respArray([acquire, ...takeCommands()])]))
  }
  await locks.close()
  proxy.close()
  return Buffer.from(respArray(batches), 'latin1')
}

/** Returns each command in RESP, as a Latin-1 string, which preserves binary arguments. */
function splitCommands(bytes) {
  const commands = []
  for (let start = 0, command; (command = parse(bytes, start)); start = command.end) {
    commands.push(bytes.toString('latin1', start, command.end))
  }
  return commands
}

function namesIn(command) {
  return [...new Set(command.match(/bench:\d+/g))]
}

function respArray(items) {
  return `*${items.length}\r\n${items.join('')}`
}

module.exports = { build, connect }
