'use strict'

/**
 * Puts a function around a client's method. One that it inherits is looked up at each call: tests and instrumentation
 * replace methods in its class, later than this or only for a while.
 *
 * @param {any} client
 * @param {string} name of the method
 * @param {(this: any, method: Function, args: any[]) => any} around   gets the `this` of the call
 */
function wrapMethod(client, name, around) {
  const method = client[name]
  if (typeof method !== 'function') return
  const own = Object.hasOwn(client, name) ? method : undefined

  function value(...args) {
    return around.call(this, own ?? Reflect.get(Object.getPrototypeOf(client), name, client), args)
  }
  // So a spy still tells of its calls.
  Object.setPrototypeOf(value, method)
  Object.defineProperty(client, name, { value, writable: true, configurable: true })
}

/**
 * Hears of the calls of a client's method, which works as before, with the same arguments, `this`, result and errors.
 *
 * @param {any} client
 * @param {string} name of the method
 * @param {(args: any[]) => ((error?: unknown, reply?: unknown) => void) | undefined} hear
 *   gets the arguments before the call; what it returns, if anything, gets the outcome
 * @param {() => boolean} [isAwaited]   whether the client itself waits for the promise that this call returns
 */
function observeMethod(client, name, hear, isAwaited = () => false) {
  wrapMethod(client, name, function (method, args) {
    const answered = attempt(hear, args)
    if (answered === undefined) return method.apply(this, args)

    const last = args.length - 1
    const callback = args[last]
    if (typeof callback === 'function') {
      args[last] = function (...outcome) {
        const [error, reply] = outcome
        answered(error ?? undefined, reply)
        return callback.apply(this, outcome)
      }
      return method.apply(this, args)
    }

    const result = method.apply(this, args)
    if (typeof result?.then !== 'function') {
      // Nobody waits for the answer, so it is taken to be as usual.
      answered()
      return result
    }
    if (isAwaited()) {
      result.then((reply) => answered(undefined, reply), answered)
      return result
    }
    // The caller's promise still rejects, so that a failure nobody handles is reported. But it settles later than
    // those of other commands that are answered together with this one.
    return result.then(
      (reply) => {
        answered(undefined, reply)
        return reply
      },
      (error) => {
        answered(error)
        throw error
      },
    )
  })
}

/** Arguments that nobody can read are for the client to refuse, in its own way. */
function attempt(hear, args) {
  try {
    return hear(args)
  } catch {
    return undefined
  }
}

module.exports = { observeMethod, wrapMethod }
