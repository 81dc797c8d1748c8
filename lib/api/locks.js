'use strict'

const { checkAdoption } = require('../operations/adoption.js')
const { callbackOrPromise, assertCallback, rejectCall } = require('../operations/callback.js')
const { Acquire, Extend, ForceRelease, Release } = require('../operations/calls.js')
const { close } = require('./close.js')
const { dispatchAcquire } = require('../operations/tracing.js')
const { dispatch } = require('../operations/dispatch.js')
const { limitError } = require('../operations/limits.js')
const { Lock } = require('../operations/lock.js')
const { OPTION_NAMES } = require('../config/acquire-options.js')
const option = require('../config/options.js')
const { propertyNames } = require('../config/objects.js')
const { warnIgnored } = require('../diagnostics/warnings.js')
const { Info, Read } = require('../operations/inspections.js')
const { MultiAcquire, checkMultiLock } = require('../operations/multi-lock.js')
const { lead } = require('../web-locks/lead.js')
const { clientIdOf, query, queryName } = require('../web-locks/query.js')
const { request } = require('../web-locks/request.js')

/**
 * Creates the object that `distLock` returns. Its methods keep the arguments, validation and error
 * messages of version 2.
 *
 * @param {import('./manager.js').Manager} manager
 */
function locksOf(manager) {
  return {
    acquire(resource, owner, callback) {
      const hasNoOwner =
        typeof owner === 'function' || (owner === undefined && callback === undefined)
      if (typeof owner === 'function') callback = owner
      if (isOptions(callback) && OPTION_NAMES.acquire.some((name) => name in callback)) {
        throw new TypeError(
          'callback is not a function; options take the place of the owner: { owner, … }',
        )
      }
      assertCallback(callback)
      const isMulti = Array.isArray(resource)
      if (!isMulti && !isNonEmptyString(resource)) return rejectCall(callback, new Error(NAME))

      const own = isOptions(owner) ? owner : undefined
      if (own) owner = own.owner
      let request
      try {
        if (hasNoOwner || (own && owner === undefined)) owner = manager.options.defaultOwner()
        if (typeof owner !== 'string') throw new Error('owner must be a string')
        const tooLarge = limitError(manager, resource, owner)
        if (tooLarge) throw tooLarge
        if (own) option.assertKnownOptions('acquire', OPTION_NAMES.acquire, own, manager)
        request = manager.options.forAcquire(own)
        const adopt = own?.adopt
        if (adopt !== undefined) request = checkAdoption(manager, resource, owner, request, adopt)
        if (isMulti) request = checkMultiLock(resource, request, own?.inTurn)
      } catch (error) {
        return rejectCall(callback, error)
      }
      const call = isMulti
        ? new MultiAcquire(manager, [...resource], owner, request)
        : new Acquire(manager, resource, owner, request)
      return dispatchAcquire(call, callback)
    },

    getAcquiredLock(resource, callback) {
      assertCallback(callback)
      if (!isNonEmptyString(resource)) return rejectCall(callback, new Error(NAME))
      const tooLarge = limitError(manager, resource)
      if (tooLarge) return rejectCall(callback, tooLarge)
      return dispatch(new Read(manager, resource), callback)
    },

    releaseLock(resource, id, callback) {
      assertCallback(callback)
      if (!isNonEmptyString(resource)) return rejectCall(callback, new Error(NAME))
      if (!isNonEmptyString(id)) return rejectCall(callback, new Error(ID))
      const tooLarge = changeLimitError(manager, resource, id)
      if (tooLarge) return rejectCall(callback, tooLarge)
      const call = new Release(manager, resource, id, Lock.callerFor(id))
      // From a `beforeExit` listener, each further command would trigger that event again.
      if (callback === undefined && call.lock !== undefined && Lock.maySkipRelease(call.lock)) {
        return new Promise((resolve) => Object.assign(call, { resolve }).succeed(false))
      }
      return dispatch(call, callback)
    },

    extendLock(resource, id, milliseconds, callback) {
      // As in version 2, a callback in place of `milliseconds` does not count as one.
      if (typeof milliseconds === 'function') assertCallback(callback ?? null)
      assertCallback(callback)
      // The lock of a Web Locks request may have an empty name.
      const isNamed =
        isNonEmptyString(resource) || (resource === '' && Lock.callerFor(id) !== undefined)
      if (!isNamed) return rejectCall(callback, new Error(NAME))
      if (!isNonEmptyString(id)) return rejectCall(callback, new Error(ID))
      if (!milliseconds || typeof milliseconds !== 'number') {
        return rejectCall(callback, new Error('milliseconds is required and must be a number'))
      }
      const tooLarge = changeLimitError(manager, resource, id)
      if (tooLarge) return rejectCall(callback, tooLarge)
      return dispatch(new Extend(manager, resource, id, milliseconds, Lock.callerFor(id)), callback)
    },

    forceRelease(resource, callback) {
      assertCallback(callback)
      if (!isNonEmptyString(resource)) return rejectCall(callback, new Error(NAME))
      const tooLarge = limitError(manager, resource)
      if (tooLarge) return rejectCall(callback, tooLarge)
      return dispatch(new ForceRelease(manager, resource), callback)
    },

    // `request.length` is 2, as on the web, although options may come between the two arguments.
    request(_name, _callback) {
      return request(manager, arguments)
    },

    lead(_name, _callback) {
      return lead(manager, arguments)
    },

    // `query.length` is 0, as on the web, where all arguments are ignored.
    query(options = undefined) {
      warnIfQueryIgnores(options ?? {}, arguments[1])
      const name = isOptions(options) ? (options.name ?? undefined) : undefined
      return name === undefined ? query(manager) : queryName(manager, name)
    },

    get clientId() {
      return clientIdOf(manager)
    },

    info(callback) {
      assertCallback(callback)
      const tooLarge = limitError(manager, '')
      if (tooLarge) return rejectCall(callback, tooLarge)
      return dispatch(new Info(manager, ''), callback)
    },

    stats() {
      // A lock's name, `{ name }` or a callback.
      if (typeof arguments[0] === 'string' || arguments[0]?.name !== undefined) {
        warnIgnored(
          'stats() ignores its argument',
          'It returns the counters of the whole manager. To inspect one lock, use query({ name }).',
        )
      }
      return manager.statsSnapshot()
    },

    close(options, callback) {
      if (typeof options === 'function') [options, callback] = [undefined, options]
      // When `close` is used as a signal listener, its arguments are the signal's name and number.
      return callbackOrPromise(
        close(manager, options),
        typeof callback === 'function' ? callback : undefined,
      )
    },

    [Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose')]() {
      return close(manager)
    },
  }
}

/**
 * @param {unknown} options
 * @param {unknown} callback
 */
function warnIfQueryIgnores(options, callback) {
  const advice = 'Without a name, it lists every lock. To inspect one, use query({ name }).'
  if (typeof options === 'function' || typeof callback === 'function') {
    warnIgnored('query() ignores a callback', 'Use await locks.query().')
  } else if (!isOptions(options)) {
    warnIgnored('query() ignores an argument that is not an object of options', advice)
  } else if (propertyNames(options).some((name) => name !== 'name')) {
    warnIgnored('query() ignores options other than `name`', advice)
  }
}

/** A lock object can always release and extend itself, whatever its size and the manager's current prefix. */
function changeLimitError(manager, resource, id) {
  return Lock.callerFor(id) === undefined ? limitError(manager, resource, id, 'id') : undefined
}

const NAME = 'resourceName is required and must be a string'
const ID = 'id is required and must be a string'

function isNonEmptyString(value) {
  return typeof value === 'string' && value !== ''
}

/**
 * Accepts only plain objects. Arrays, dates and the like are rejected as invalid owners, as in
 * version 2.
 */
function isOptions(value) {
  return typeof value === 'object' && Object.prototype.toString.call(value) === '[object Object]'
}

module.exports = { locksOf }
