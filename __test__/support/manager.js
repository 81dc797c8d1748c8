'use strict'

const distLock = require('../..')

/** Creates a manager that is closed when the test ends. */
function managerFor(t, source, options) {
  const locks = distLock(source, options)
  t.after(() => locks.close())
  return locks
}

module.exports = { managerFor }
