'use strict'

const { runChild } = require('./child.js')
const { clientKinds } = require('./clients.js')
const { distLocks } = require('./versions.js')

/**
 * Runs a function as `runChild` does, with a client and a manager of either version.
 *
 *     const { messages, code } = await runProgram(t, { version, kind, port }, ({ locks, send }) => {
 *       locks.acquire('a', (error, lock) => send(lock.owner))
 *     })
 *
 * @param {{ after(fn: () => unknown): void }} t kills the process when it ends
 * @param {object} options for `Here`
 * @param {'version 2' | 'version 3'} options.version
 * @param {string} options.kind of the client
 * @param {number} options.port of Redis; all other options are passed on as they are
 * @param {(here: Here) => unknown} main
 * @returns {ReturnType<typeof runChild>}
 *
 * @typedef {object} Here the argument of a program
 * @property {any} client
 * @property {any} distLock
 * @property {any} locks a manager on `client` with the default options
 * @property {() => any} open another client
 * @property {() => void} close closes the client by the method `options.closer`
 * @property {(...words: any[]) => void} send
 */
function runProgram(t, options, main) {
  const here = `require(${JSON.stringify(__filename)}).here(options)`
  return runChild(t, { options }, `({ options }) => (${main})(${here})`)
}

/** Builds the argument of `main`. Runs in the child process. */
function here({ version, kind, port, closer, ...rest }) {
  const clientKind = clientKinds.find(({ name }) => name === kind)
  const open = () =>
    clientKind.open({ after() {} }, { host: '127.0.0.1', port, disconnectTimeout: 20 })
  const distLock = distLocks[version]
  const client = open()
  const send = (...words) => void process.stdout.write(`${JSON.stringify(words)}\n`)
  const close = () => clientKind.closers[closer](client)
  return { ...rest, client, close, distLock, open, send, locks: distLock(client) }
}

module.exports = { runProgram, here }
