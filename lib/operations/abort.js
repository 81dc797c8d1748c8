'use strict'

const { AsyncResource } = require('node:async_hooks')
/**
 * Where available (Node 18.18), adds a listener that `stopImmediatePropagation` cannot suppress.
 */
const {
  addAbortListener = (signal, listener) => {
    signal.addEventListener('abort', listener, { once: true })
  },
} = require('node:events')
const { domException } = require('../errors.js')
const { nextTick } = require('../runtime/clock.js')

/**
 * Creates an abort controller whose listeners run in the async context in which it was created,
 * like any callback. They run once, and their exceptions do not reach the caller of `abort`, even
 * if a polyfill has replaced Node's controller.
 *
 * @returns {AbortController} a plain object, because a frozen prototype's `abort` cannot be shadowed
 *   by assignment
 */
function contextBoundController() {
  const controller = new AbortController()
  const { abort, signal } = controller
  // `AsyncResource.bind` would cost more than the rest of a lock.
  const context = new AsyncResource('DistLock')
  return {
    signal,
    abort(reason) {
      try {
        if (!signal.aborted) context.runInAsyncScope(abort, controller, reason)
      } catch (error) {
        nextTick(() => {
          throw error
        })
      }
    },
  }
}

/** The listeners of each signal. */
const listening = new WeakMap()

/**
 * Calls `listener` when `signal` is aborted. All calls with the same signal share one event listener,
 * because Node warns about more than ten.
 *
 * @param {AbortSignal} signal   not aborted yet
 * @param {() => void} listener   must not throw
 * @returns {() => void} removes the listener
 */
function onAbort(signal, listener) {
  const listeners = listening.get(signal) ?? listen(signal)
  listeners.add(listener)
  return () => {
    listeners.delete(listener)
    if (listeners.size === 0) listeners.stop()
  }
}

/** The abort reason of a signal. Older implementations have none. */
function reasonOf({ reason }) {
  return reason === undefined ? abortError() : reason
}

/** Converts an abort reason for a callback, which would read a falsy reason as "no error". */
function toError(reason) {
  return reason || abortError()
}

function abortError() {
  return domException('This operation was aborted', 'AbortError')
}

function listen(signal) {
  const listeners = new Set()
  const notify = () => {
    for (const listener of listeners) listener()
  }
  listeners.stop = () => {
    signal.removeEventListener('abort', notify)
    if (listening.get(signal) === listeners) listening.delete(signal)
  }
  addAbortListener(signal, notify)
  listening.set(signal, listeners)
  return listeners
}

module.exports = { contextBoundController, onAbort, reasonOf, toError }
