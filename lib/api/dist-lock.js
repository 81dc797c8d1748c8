'use strict'

const { LockError, LockLostError } = require('../errors.js')
const { Manager } = require('./manager.js')
const { withDefaults } = require('../config/options.js')
const { toSource } = require('../config/source.js')

/** Creates a lock manager; see `index.d.ts`. Works with and without `new`. */
module.exports = function distLock(source, options) {
  return new Manager(toSource(source), withDefaults(options)).locks
}

Object.assign(module.exports, { LockError, LockLostError })
