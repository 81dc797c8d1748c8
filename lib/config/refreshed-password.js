// @ts-check
'use strict'

// Lets held locks and waiters reconnect with a client's new password, after the one in their
// settings has expired. A password is only ever provided for the user and server that it is meant for.

const { setPasswordProvider } = require('../binding/providers.js')
const { isSameLogin, isSameServer } = require('./same-server.js')

/** @typedef {import('./settings.js').ConnectionSettings} Settings */
/** @typedef {import('./same-server.js').Login} Login */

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
      return next && isSameServer(settings, current) && isSameLogin(login, next) ? next : undefined
    })
  }
  follow((server) => server)
  follow(({ sentinels }) => sentinels)
}

module.exports = { followPasswords }
