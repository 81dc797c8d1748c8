'use strict'

// Package entry point.

const { version } = require('./package.json')

/**
 * Development servers and test runners reload modules repeatedly. Caching the package on
 * `globalThis` gives them the same instance each time, with its locks, clients and open
 * connections.
 */
const LOADED = Symbol.for(`dist-lock ${version} ${module.id}`)
const distLock = globalThis[LOADED] ?? require('./lib/api/dist-lock.js')
// A no-op if `globalThis` is frozen.
Reflect.defineProperty(globalThis, LOADED, { value: distLock })

// Plain assignments, so that Node detects the names for `import { … }`. The `default` and
// `distLock` aliases support transpiled `import distLock` and `import { distLock }`.
module.exports = distLock
module.exports.default = distLock
module.exports.distLock = distLock
module.exports.LockError = distLock.LockError
module.exports.LockLostError = distLock.LockLostError
