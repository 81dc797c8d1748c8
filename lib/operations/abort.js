'use strict'

const { AsyncResource } = require('node:async_hooks')
/** Adds a listener that no earlier one can keep from being called, where Node has that (18.18). */
const {
  addAbortListener = (signal, listener) => {
    signal.addEventListener('abort', listener, { once: true })
  },
} = require('node:events')
const { nextTick } = require('../runtime/clock.js')

/**
 * A controller whose listeners hear of the abort in the context in which it was made, as any callback does. They hear of it
 * once, and what they throw does not reach who aborts, also if a polyfill has replaced Node's controller.
 */
function contextBoundController() {
  const controller = new AbortController()
  const abort = AsyncResource.bind(controller.abort.bind(controller))
  controller.abort = (reason) => {
    try {
      if (!controller.signal.aborted) abort(reason)
    } catch (error) {
      nextTick(() => {
        throw error
      })
    }
  }
  return controller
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

/** Why `signal` was aborted. Older ones do not say. */
function reasonOf({ reason }) {
  return reason === undefined ? abortError() : reason
}

/** The error for a callback, which would take a reason such as `null` for "no error". */
function toError(reason) {
  return reason || abortError()
}

function abortError() {
  return new DOMException('This operation was aborted', 'AbortError')
}

function listen(signal) {
  const listeners = new Set()
  const tell = () => {
    for (const listener of listeners) listener()
  }
  listeners.stop = () => {
    signal.removeEventListener('abort', tell)
    if (listening.get(signal) === listeners) listening.delete(signal)
  }
  addAbortListener(signal, tell)
  listening.set(signal, listeners)
  return listeners
}

module.exports = { contextBoundController, onAbort, reasonOf, toError }
