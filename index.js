'use strict'

const { version } = require('./package.json')

/**
 * Development servers and test runners load a program's modules again and again. They get the same package each time:
 * it knows the locks and clients of before, and its connections are open.
 */
const LOADED = Symbol.for(`dist-lock ${version} ${module.id}`)
const distLock = globalThis[LOADED] ?? require('./lib/api/dist-lock.js')
// Does nothing where globals are frozen.
Reflect.defineProperty(globalThis, LOADED, { value: distLock })

// Written so that Node finds the names for `import { … }`. The function is there under two more, for what compilers make
// of `import distLock` and `import { distLock }`.
module.exports = distLock
module.exports.default = distLock
module.exports.distLock = distLock
module.exports.LockError = distLock.LockError
module.exports.LockLostError = distLock.LockLostError
