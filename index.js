'use strict'

// Package entry point.

const { version } = require('./package.json')
const { oncePerContext } = require('./lib/runtime/thread-state.js')

/**
 * Development servers and test runners reload modules repeatedly. The cache gives them the same
 * instance each time, with its locks, clients and open connections.
 */
const distLock = oncePerContext(`${version} ${module.id}`, () => require('./lib/api/dist-lock.js'))

// Plain assignments, so that Node detects the names for `import { … }`. The `default` and
// `distLock` aliases support transpiled `import distLock` and `import { distLock }`.
module.exports = distLock
module.exports.default = distLock
module.exports.distLock = distLock
module.exports.LockError = distLock.LockError
module.exports.LockLostError = distLock.LockLostError
