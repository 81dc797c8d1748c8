// @ts-check
'use strict'

// Leader election: a request that is repeated until its signal aborts or the manager closes.

const option = require('../config/options.js')
const { warn } = require('../diagnostics/warnings.js')
const { closed, describeLock, isOutage } = require('../errors.js')
const { describeValue } = require('../format/redact.js')
const { contextBoundController, onAbort, reasonOf } = require('../operations/abort.js')
const { clearInterval, performance, setInterval, sleep } = require('../runtime/clock.js')
const { CampaignBackoff } = require('./backoff.js')
const { argumentFor } = require('./lock.js')
const { assertFunction, optionsObject, ownerOf, resourceOf } = require('./options.js')
const { execute } = require('./request.js')

/** @typedef {import('../api/manager.js').Manager} Manager */
/** @typedef {import('./options.js').Request} Request */

/**
 * How one term of office ended.
 *
 * @typedef {object} Term
 * @property {boolean} isFinal   whether `lead` settles like the callback
 * @property {boolean} isRejected
 * @property {unknown} value   the callback's result or error
 */

const OPTIONS = ['signal', 'owner', 'ttl', 'retryDelay', 'maxHold', 'maxStall']

/**
 * `locks.lead`: calls the callback each time this process becomes the leader.
 *
 * @param {Manager} manager
 * @param {ArrayLike<any>} args   name[, options], callback
 */
async function lead(manager, args) {
  const name = args[0]
  if (typeof name !== 'string') {
    throw new TypeError(`Expected the name to be a string; got ${describeValue(name)}`)
  }
  const callback = args.length > 2 ? args[2] : args[1]
  assertFunction(callback)
  const given = optionsObject(args.length > 2 ? args[1] : undefined) ?? {}
  option.assertKnownOptions('lead', OPTIONS, given, manager)
  const signal = option.signal(given.signal)
  const owner = ownerOf(manager, given.owner)
  const stop = new AbortController()
  /** @type {Request} */
  const request = {
    name,
    resource: resourceOf(manager, name, owner),
    mode: 'exclusive',
    permits: undefined,
    ifAvailable: false,
    owner,
    options: manager.options.forLeader(given, stop.signal),
    isCampaign: true,
  }
  if (signal?.aborted || manager.isClosing) return undefined

  const unsubscribe = signal && onAbort(signal, () => stop.abort(reasonOf(signal)))
  const onClose = () => stop.abort(closed(name, 'the manager'))
  manager.closeListeners.add(onClose)
  // A leader may only be waiting for its signal, which does not keep the process alive.
  const keepAlive = setInterval(() => {}, option.MAX_TIMER_DELAY)
  try {
    return await campaign(manager, request, stop.signal, callback)
  } finally {
    clearInterval(keepAlive)
    manager.closeListeners.delete(onClose)
    unsubscribe?.()
  }
}

/**
 * @param {Manager} manager
 * @param {Request} request
 * @param {AbortSignal} stop
 * @param {(lock: unknown) => unknown} callback
 */
async function campaign(manager, request, stop, callback) {
  const backoff = new CampaignBackoff()
  let isFailing = false
  while (!stop.aborted) {
    const startedAt = performance.now()
    /** @type {Promise<Term> | undefined} */
    let term
    try {
      await execute(manager, request, (monitors) => {
        if (monitors) term = serve(request, monitors[0], stop, callback)
        return term
      })
    } catch (error) {
      // A loss during a term has reached the callback through its signal.
      if (term === undefined && !stop.aborted) {
        if (!isOutage(error)) throw error
        if (!isFailing) warnOfFailure(request, /** @type {Error} */ (error))
      }
    }
    isFailing = term === undefined
    const ended = await term
    if (ended?.isFinal && ended.isRejected) throw ended.value
    if (ended?.isFinal) return ended.value

    const delay = backoff.next(ended ? performance.now() - startedAt : 0)
    await sleep(delay, undefined, { signal: stop }).catch(() => {})
  }
  return undefined
}

/**
 * Runs the callback for one term. Never rejects.
 *
 * @param {Request} request
 * @param {import('./loss-monitor.js').LossMonitor} monitor
 * @param {AbortSignal} stop
 * @param {(lock: unknown) => unknown} callback
 * @returns {Promise<Term>}
 */
async function serve(request, monitor, stop, callback) {
  const controller = contextBoundController()
  const unsubscribes = [stop, monitor.signal].map((source) => {
    if (source.aborted) controller.abort(source.reason)
    return onAbort(source, () => controller.abort(source.reason))
  })
  monitor.termSignal = controller.signal
  try {
    const value = await callback(argumentFor(request, [monitor]))
    return { isFinal: !monitor.callbackSignal.aborted, isRejected: false, value }
  } catch (error) {
    const { aborted, reason } = monitor.callbackSignal
    return { isFinal: !(aborted && isCausedBy(error, reason)), isRejected: true, value: error }
  } finally {
    for (const unsubscribe of unsubscribes) unsubscribe()
  }
}

/**
 * Whether a callback has failed only because its term was aborted. When the manager closes, so do the
 * callback's own requests.
 *
 * @param {any} error
 * @param {any} reason   of the abort
 */
function isCausedBy(error, reason) {
  const isClosed = error?.code === 'ERR_LOCK_CLOSED' && reason?.code === error.code
  return error === reason || error?.name === 'AbortError' || isClosed
}

/**
 * @param {Request} request
 * @param {Error} error
 */
function warnOfFailure({ name }, { message }) {
  warn(
    'DIST_LOCK_CAMPAIGN_FAILED',
    `the campaign for ${describeLock(name)} failed: ${message}`,
    'lead() keeps trying. This process cannot become the leader until Redis is available.',
  )
}

module.exports = { lead }
