'use strict'

const { LockError, LockLostError } = require('../errors.js')
const { Manager } = require('./manager.js')
const { withDefaults } = require('../config/options.js')
const { toSource } = require('../config/source.js')

/**
 * Makes a lock manager, which `index.d.ts` documents. Works with and without `new`.
 */
module.exports = function distLock(source, options) {
  return new Manager(toSource(source), withDefaults(options)).locks
}

Object.assign(module.exports, { LockError, LockLostError })
