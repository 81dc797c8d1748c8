'use strict'

// Wraps methods of the application's Redis client without changing their behaviour.

/**
 * Wraps a client's method. An inherited method is looked up on each call, because tests and
 * instrumentation patch the class later, or only temporarily.
 *
 * @param {any} client
 * @param {string} name   the method name
 * @param {(this: any, method: Function, args: any[]) => any} around   gets the `this` of the call
 */
function wrapMethod(client, name, around) {
  const method = client[name]
  if (typeof method !== 'function') return
  const own = Object.hasOwn(client, name) ? method : undefined

  function value(...args) {
    return around.call(this, own ?? Reflect.get(Object.getPrototypeOf(client), name, client), args)
  }
  // Keeps the properties of a spy, such as its recorded calls, accessible.
  Object.setPrototypeOf(value, method)
  Object.defineProperty(client, name, { value, writable: true, configurable: true })
}

/**
 * Observes calls to a client's method. Its arguments, `this`, result and errors are unchanged.
 *
 * @param {any} client
 * @param {string} name   the method name
 * @param {(args: any[]) => ((error?: unknown, reply?: unknown) => void) | undefined} observer
 *   receives the arguments before the call, and may return a callback that receives the outcome
 * @param {() => boolean} [isAwaited]   whether the client itself awaits the promise that this call returns
 */
function observeMethod(client, name, observer, isAwaited = () => false) {
  wrapMethod(client, name, function (method, args) {
    const onReply = tryObserve(observer, args)
    if (onReply === undefined) return method.apply(this, args)

    const last = args.length - 1
    const callback = args[last]
    if (typeof callback === 'function') {
      args[last] = function (...outcome) {
        const [error, reply] = outcome
        onReply(error ?? undefined, reply)
        return callback.apply(this, outcome)
      }
      return method.apply(this, args)
    }

    const result = method.apply(this, args)
    if (typeof result?.then !== 'function') {
      // There is no callback or promise for the reply, so assume success.
      onReply()
      return result
    }
    if (isAwaited()) {
      result.then((reply) => onReply(undefined, reply), onReply)
      return result
    }
    // The returned promise still rejects, so an unhandled rejection is reported. However, it
    // settles later than those of other commands whose replies arrive in the same batch.
    return result.then(
      (reply) => {
        onReply(undefined, reply)
        return reply
      },
      (error) => {
        onReply(error)
        throw error
      },
    )
  })
}

/** Ignores unreadable arguments, so that the client rejects them with its own error. */
function tryObserve(observer, args) {
  try {
    return observer(args)
  } catch {
    return undefined
  }
}

module.exports = { observeMethod, wrapMethod }
