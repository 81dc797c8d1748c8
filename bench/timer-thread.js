// @ts-check
'use strict'

// A worker thread that replies to each message at the time that the message names. Node's timers
// cannot wait for fractions of a millisecond.

const { parentPort } = require('node:worker_threads')
const { now } = require('./clock.js')

const neverNotified = new Int32Array(new SharedArrayBuffer(4))

parentPort?.on('message', (/** @type {number} */ time) => {
  Atomics.wait(neverNotified, 0, 0, time - now())
  parentPort?.postMessage(time)
})
