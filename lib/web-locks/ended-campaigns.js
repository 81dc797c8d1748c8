// @ts-check
'use strict'

// `lead` resolves when its client closes. This warns if the program reconnects that client, and does
// not campaign again.

const { warn } = require('../diagnostics/warnings.js')
const { describeLock } = require('../errors.js')
const { clearTimeout, setTimeout } = require('../runtime/clock.js')

/** @typedef {import('../api/manager.js').Manager} Manager */
/** @typedef {{ manager: Manager, name: string, signal?: AbortSignal }} Campaign */

/** Milliseconds that the program has to call `lead` again after its client has reconnected. */
const WARNING_DELAY = 2000

/**
 * The campaigns that a closed client has ended, by source and key.
 *
 * @type {WeakMap<object, Map<string, Campaign>>}
 */
const ended = new WeakMap()

/** @param {Campaign} campaign */
function campaignStarted({ manager, name }) {
  ended.get(manager.source)?.delete(manager.keyOf(name))
}

/** @param {Campaign} campaign   whose client is closed */
function campaignEnded(campaign) {
  const { manager, name } = campaign
  const campaigns = ended.get(manager.source) ?? watch(manager.source)
  campaigns.set(manager.keyOf(name), campaign)
}

/** @param {Manager['source']} source */
function watch(source) {
  /** @type {Map<string, Campaign>} */
  const campaigns = new Map()
  ended.set(source, campaigns)
  const check = () => {
    if (source.closed()) return
    campaigns.forEach(warnUnlessStopped)
    campaigns.clear()
  }
  /** @type {NodeJS.Timeout | undefined} */
  let timer
  source.onConnect(() => {
    clearTimeout(timer)
    timer = setTimeout(check, WARNING_DELAY).unref()
  })
  return campaigns
}

/** @param {Campaign} campaign */
function warnUnlessStopped({ manager, name, signal }) {
  if (manager.isClosing || signal?.aborted) return
  warn(
    'DIST_LOCK_CAMPAIGN_ENDED',
    `the campaign for ${describeLock(name)} ended when its client was closed, but that client has reconnected`,
    'This process cannot become the leader until you call lead() again.',
  )
}

module.exports = { campaignEnded, campaignStarted }
