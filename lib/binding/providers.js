'use strict'

const { messageOf } = require('../errors.js')
const { describeValue } = require('../format/redact.js')
const { credentialString } = require('../format/coerce.js')

/**
 * The functions that Rust calls while connecting, by number. They provide credentials or verify a
 * certificate, and live as long as their settings.
 */
const providers = new Map()
const providerNumbers = new WeakMap()
const dropped = new FinalizationRegistry((number) => providers.delete(number))
let nextProvider = 0

function providerId(provider) {
  let number = providerNumbers.get(provider)
  if (number === undefined) {
    number = nextProvider++
    providerNumbers.set(provider, number)
    providers.set(number, new WeakRef(provider))
    dropped.register(provider, number)
  }
  return number
}

const passwordProviders = new WeakMap()

/** Sets the credentials provider that Rust calls if the password in `settings` is refused. */
function setPasswordProvider(settings, provider) {
  passwordProviders.set(settings, provider)
}

/** Undefined unless the password in `settings` was read from a client. */
function passwordProviderId(settings) {
  const provider = passwordProviders.get(settings)
  return provider && providerId(provider)
}

/**
 * Handles a provider request from Rust: verifies `certificates` if given, and otherwise gets
 * credentials.
 */
function callProvider(native, request, number, host, certificates) {
  if (certificates === undefined) provideCredentials(native, request, number)
  else verifyCertificates(native, request, number, host, certificates)
}

async function provideCredentials(native, request, number) {
  try {
    const credentials = providers.get(number)?.deref()
    if (!credentials)
      throw new Error('the manager that owns the credentials provider no longer exists')
    const provided = (await credentials()) ?? {}
    // Otherwise, a provider that returns only a password string would silently skip authentication.
    if (typeof provided !== 'object') {
      throw new TypeError(`Expected { username, password }; got ${describeValue(provided)}`)
    }
    const { username, password } = provided
    const user = credentialString('username', username) || undefined
    native.reply(request, user, credentialString('password', password))
  } catch (error) {
    native.reply(request, undefined, undefined, `no credentials: ${messageOf(error)}`)
  }
}

/** Verifies that the server with these certificates, in hex-encoded DER, is `host`. */
function verifyCertificates(native, request, number, host, certificates) {
  let rejection
  try {
    const verify = providers.get(number)?.deref()
    if (!verify) throw new Error('the client that owns `checkServerIdentity` no longer exists')
    verify(host, Buffer.from(certificates, 'hex'))
  } catch (error) {
    rejection = messageOf(error)
  }
  native.reply(request, undefined, undefined, rejection)
}

module.exports = { callProvider, passwordProviderId, providerId, setPasswordProvider }
