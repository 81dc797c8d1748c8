'use strict'

// A service made of the blocks in docs/recipes.md, for combined-recipes.test.js. It takes commands
// over IPC, and prints one event per line.

const channels = require('node:diagnostics_channel')
const { EventEmitter, once } = require('node:events')
const fs = require('node:fs')
const path = require('node:path')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../..')

const page = fs.readFileSync(path.join(__dirname, '../../docs/recipes.md'), 'utf8')
const blocks = [...page.matchAll(/```js[^\n]*\n(.*?)```/gs)].map(([, code]) => code)
const blockWith = (text) => blocks.find((code) => code.includes(text))
const [sender, worker] = blockWith('// In the worker:').split('// In the worker:')
// Shortened, so that a brief outage outlasts `minHold`.
const cron = blockWith('nightly-backup')
  .replace(/timeout: \d+/, 'timeout: 2000')
  .replace(/minHold: \d+/, 'minHold: 4000')

const locks = distLock(process.argv[2])
const commands = new EventEmitter()
const report = (event, value) => fs.writeSync(1, `${JSON.stringify({ event, value })}\n`)

function run(code, variables = {}) {
  const body = `return (async () => {\n${code}\n})()`
  return new Function('locks', ...Object.keys(variables), body)(locks, ...Object.values(variables))
}

/** A job that runs until the command `finish`, and fails if its signal aborts first. */
function jobNamed(name) {
  return async ({ signal }) => {
    report(`${name} started`)
    await once(commands, 'finish', { signal })
    report(`${name} finished`)
  }
}

function tick(token) {
  report('tick', token)
  return sleep(50)
}

commands.on('send', async () => report('sent', await run(`${sender}\nreturn job`)))
commands.on('work', (job) => run(worker, { job, makeReport: jobNamed('report') }))
commands.on('cron', async () => {
  report('cron ended', await run(cron, { backup: jobNamed('backup') }).catch(({ code }) => code))
})
commands.on('ping', () => report('pong'))
process.on('message', (message) => commands.emit(...message))
process.on('disconnect', () => process.exit(1))
channels.subscribe('dist-lock:lost', ({ resource }) => report('lost', resource))

run(blockWith('function shutDown'))
run(blockWith('locks.lead'), { tick, shutdown: new AbortController().signal }).then(() =>
  report('resigned'),
)
locks.info().then(() => report('ready'))
