// @ts-check
'use strict'

// State that all copies of this package in a thread share, whichever V8 context loaded them.
//
// It is stored on the `node:vm` module under registered symbols, so other versions read it too. Test
// runners report a new property of `globalThis` as a leak, and tests replace `process`.

const { AsyncResource } = require('node:async_hooks')
const vm = require('node:vm')

const CACHES = Symbol.for('dist-lock:caches')
const ASYNC_SCOPE = Symbol.for('dist-lock:async-scope')

/** @type {{ [CACHES]?: WeakMap<object, Map<string, any>>, [ASYNC_SCOPE]?: AsyncResource }} */
const state = /** @type {object} */ (vm)

/**
 * Stores a value as a hidden property, unless the module is frozen, and returns it.
 *
 * @template T
 * @param {symbol} key
 * @param {T} value
 */
function store(key, value) {
  if (value !== undefined) Reflect.defineProperty(state, key, { value })
  return value
}

/**
 * Returns what `create` returned for `key` at the first call in this V8 context. The value can be
 * collected with that context.
 *
 * @template T
 * @param {string} key
 * @param {() => T} create
 * @returns {T}
 */
function oncePerContext(key, create) {
  // A map from this context would retain it; see `main-context.js`.
  const caches = state[CACHES] ?? store(CACHES, vm.runInThisContext('new WeakMap()'))
  const cache = caches.get(globalThis) ?? new Map()
  caches.set(globalThis, cache)
  if (!cache.has(key)) cache.set(key, create())
  return cache.get(key)
}

/**
 * Calls `create` in the async context of this thread's first call, for an object that retains the
 * async context in which it was created. In a Jest test, that context refers to the whole test file.
 *
 * @template {object} T
 * @param {() => T} create
 * @returns {T}
 */
function inSharedAsyncScope(create) {
  const scope = state[ASYNC_SCOPE] ?? store(ASYNC_SCOPE, createAsyncScope())
  // A spy on the real method may call nothing.
  return scope?.runInAsyncScope(create) ?? create()
}

/** Returns nothing if a test has mocked `node:async_hooks`, because later files must not get the mock. */
function createAsyncScope() {
  try {
    const scope = new AsyncResource('DistLock')
    // Leak detectors would report it otherwise. It keeps its async context.
    scope.emitDestroy()
    // Node's class is from the main context, and has no superclass.
    const isReal =
      Object.getPrototypeOf(AsyncResource) === vm.runInThisContext('Function.prototype')
    return isReal && typeof scope.asyncId() === 'number' ? scope : undefined
  } catch {
    return undefined
  }
}

module.exports = { inSharedAsyncScope, oncePerContext }
