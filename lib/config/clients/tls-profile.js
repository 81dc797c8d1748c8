'use strict'

// Resolves the named TLS profiles of ioredis.

/** Resolved profiles, by owner and then by profile name or options. */
const cache = new WeakMap()

/**
 * Returns the complete TLS options. Since ioredis 4.28 they may name a profile: a provider's CA
 * certificates, which only ioredis has. They are read from a client that never connects.
 *
 * @param {any} tls
 * @param {object} owner   the object that holds the options
 * @param {(tls: any) => any} makeClient   creates a lazily connecting client with these options
 */
function withoutProfile(tls, owner, makeClient) {
  const profile = typeof tls === 'string' ? tls : tls?.profile
  if (!profile) return tls || undefined
  const profiles = cache.get(owner) ?? new Map()
  cache.set(owner, profiles)
  if (!profiles.has(tls)) profiles.set(tls, makeClient(tls).options.tls)
  return profiles.get(tls)
}

module.exports = { withoutProfile }
