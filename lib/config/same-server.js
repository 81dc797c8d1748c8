// @ts-check
'use strict'

// Compares a client's earlier settings with its current ones, to decide what a connection with the
// earlier ones may still be used for.

/** @typedef {import('./settings.js').ConnectionSettings} Settings */
/** @typedef {import('./settings.js').Address} Address */
/** @typedef {{ username?: string, password?: string, tls?: object }} Login */

/**
 * Whether both reach the same database as the same user; with Redlock, on each node.
 *
 * @param {Settings} before
 * @param {Settings} now
 * @returns {boolean}
 */
function isSameDatabase(before, now) {
  const { nodes } = now
  if (before.nodes && nodes) return before.nodes.every((one, at) => isSameDatabase(one, nodes[at]))
  return before.db === now.db && isSameServer(before, now) && isSameLogin(before, now)
}

/**
 * Whether the user is the same, and a password that is meant for TLS would not be sent in plain text.
 *
 * @param {Login} before
 * @param {Login} now
 */
function isSameLogin(before, now) {
  const isSameUser = (before.username ?? 'default') === (now.username ?? 'default')
  return isSameUser && (before.tls !== undefined || now.tls === undefined)
}

/**
 * The database may differ, because passwords apply to the whole server.
 *
 * @param {Settings} before
 * @param {Settings} now
 */
function isSameServer(before, now) {
  return (
    isSameAddress(before, now) &&
    before.path === now.path &&
    before.sentinels?.name === now.sentinels?.name &&
    isSubset(before.sentinels?.addresses, now.sentinels?.addresses) &&
    isSubset(before.cluster?.addresses, now.cluster?.addresses)
  )
}

/**
 * A client's list may have been reordered, or extended with discovered addresses.
 *
 * @param {Address[]} before
 * @param {Address[]} now
 */
function isSubset(before = [], now = []) {
  return before.every((one) => now.some((other) => isSameAddress(one, other)))
}

/**
 * @param {Partial<Address>} one
 * @param {Partial<Address>} other
 */
function isSameAddress(one, other) {
  return one.host === other.host && one.port === other.port
}

module.exports = { isSameDatabase, isSameLogin, isSameServer }
