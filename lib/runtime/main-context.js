'use strict'

// Helpers created in the main V8 context, for objects that live as long as the thread.
//
// Development servers and test runners reload modules repeatedly, and a second copy of the package
// would open its own connections and add listeners to the same clients again. So `index.js` caches
// the package per context, by version and file. A separate context still gets its own copy, which
// must be collectable with that context. Long-lived objects are therefore created in the main
// context, and reference a copy only while it has pending calls or queued completions.

const { runInThisContext } = require('node:vm')

/**
 * A test runner such as Jest loads this package into a new context for each test file. Every object
 * references the context that created it, so a single array retained by the addon would keep that
 * context and all of its modules in memory.
 */
module.exports = runInThisContext(`({
  Error,
  Float64Array,

  /** Wraps \`listener\` in a weak reference. The wrapper's \`kept\` property holds a strong one. */
  weakly(listener) {
    const weak = new WeakRef(listener)
    return Object.assign(() => weak.deref()?.(), { kept: undefined })
  },
})`)
