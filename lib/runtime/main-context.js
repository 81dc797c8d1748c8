'use strict'

// A reload finds the package of before. Development servers and test runners load modules again and again, and a
// second copy would open connections of its own and listen to the same clients once more. So `index.js` keeps the
// function on `globalThis`, by version and file. A context of its own gets a copy of its own, which is collected
// with it: all that lasts as long as the thread is made in the main context (`main-context.js`), and refers to a copy
// only while somebody waits there.

const { runInThisContext } = require('node:vm')

/**
 * For what the addon keeps as long as the thread lives. A test runner such as Jest loads this package into a context
 * of its own for each test file. All that is made there refers to it, so one such array would keep it in memory, with
 * all modules of the program. These are made in the main context.
 */
module.exports = runInThisContext(`({
  Float64Array,

  /** Calls \`listener\` as long as that exists. What is set as \`kept\` exists as long as the function returned. */
  weakly(listener) {
    const weak = new WeakRef(listener)
    return Object.assign(() => weak.deref()?.(), { kept: undefined })
  },
})`)
