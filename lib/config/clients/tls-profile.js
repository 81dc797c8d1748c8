'use strict'

/** What a profile stands for, by the object it is kept in, and its name or options. */
const known = new WeakMap()

/**
 * The TLS options of ioredis in full. Since 4.28 they may name a profile: the authorities of a service, which only
 * ioredis knows. A client that never connects tells.
 *
 * @param {any} tls
 * @param {object} owner   of the options
 * @param {(tls: any) => any} makeClient   one with these options, which connects lazily
 */
function withoutProfile(tls, owner, makeClient) {
  const profile = typeof tls === 'string' ? tls : tls?.profile
  if (!profile) return tls || undefined
  const of = known.get(owner) ?? new Map()
  known.set(owner, of)
  if (!of.has(tls)) of.set(tls, makeClient(tls).options.tls)
  return of.get(tls)
}

module.exports = { withoutProfile }
