// @ts-check
'use strict'

// Lets held locks and waiters reconnect with a client's new password, after the one in their
// settings has expired. A password is only ever provided for the user and server that it is meant for.

const { setPasswordProvider } = require('../binding/providers.js')

/** @typedef {import('./settings.js').ConnectionSettings} Settings */
/** @typedef {import('./settings.js').Address} Address */
/** @typedef {{ username?: string, password?: string, tls?: object }} Login */

/**
 * Registers providers for the passwords in `settings`: that of the server, and that of its Sentinels.
 *
 * @param {Settings} settings
 * @param {{ settings(): Settings }} source   the client that they were read from
 */
function followPasswords(settings, source) {
  /** @param {(settings: Settings) => Login | undefined} loginOf */
  const follow = (loginOf) => {
    const login = loginOf(settings)
    if (login?.password === undefined) return
    setPasswordProvider(login, () => {
      const current = source.settings()
      const next = loginOf(current)
      return next && isSameServer(settings, current) && canReplace(login, next) ? next : undefined
    })
  }
  follow((server) => server)
  follow(({ sentinels }) => sentinels)
}

/**
 * Whether the user is the same, and a password that is meant for TLS would not be sent in plain text.
 *
 * @param {Login} before
 * @param {Login} now
 */
function canReplace(before, now) {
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

module.exports = { followPasswords }
