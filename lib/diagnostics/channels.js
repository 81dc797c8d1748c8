'use strict'

const { channel } = require('node:diagnostics_channel')

/**
 * The channels for `node:diagnostics_channel`; `types/diagnostics.d.ts` describes their messages. Without a listener,
 * each costs one check.
 */
const grant = channel('dist-lock:grant')
const release = channel('dist-lock:release')
const extend = channel('dist-lock:extend')
const lost = channel('dist-lock:lost')
const connection = channel('dist-lock:connection')

/** The channels of `tracingChannel('dist-lock:acquire')`. That function needs Node 18.19. */
const acquire = Object.fromEntries(
  ['start', 'end', 'asyncStart', 'asyncEnd', 'error'].map((name) => [
    name,
    channel(`tracing:dist-lock:acquire:${name}`),
  ]),
)

module.exports = { acquire, connection, extend, grant, lost, release }
