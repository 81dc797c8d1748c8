'use strict'

// A module for `--require`. The first read of a lock's `signal` prints "paused" and blocks the thread until the lock is
// lost. It then returns the signal, which has not aborted yet, as if the scheduler had paused the thread just after the read.

const fs = require('node:fs')
const { Lock } = require('../../lib/operations/lock.js')

const original = Object.getOwnPropertyDescriptor(Lock.prototype, 'signal')

Object.defineProperty(Lock.prototype, 'signal', {
  get() {
    Object.defineProperty(Lock.prototype, 'signal', original)
    const { signal } = this
    fs.writeSync(2, 'paused\n')
    while (this.state !== 'lost') Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10)
    return signal
  },
})
