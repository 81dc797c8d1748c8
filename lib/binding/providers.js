'use strict'

const { messageOf } = require('../errors.js')
const { describeValue } = require('../format/redact.js')
const { credentialString } = require('../format/coerce.js')

/**
 * Functions that Rust asks when it connects, by their numbers: for credentials, or about a certificate. They live as
 * long as their settings.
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

/** Answers a request of Rust's: about certificates, if there are any, and else for credentials. */
function callProvider(native, request, number, host, certificates) {
  if (certificates === undefined) askForCredentials(native, request, number)
  else askAbout(native, request, number, host, certificates)
}

async function askForCredentials(native, request, number) {
  try {
    const credentials = providers.get(number)?.deref()
    if (!credentials)
      throw new Error('the manager that owns the credentials provider no longer exists')
    const said = (await credentials()) ?? {}
    // Without this, a password alone would mean to log in as nobody.
    if (typeof said !== 'object') {
      throw new TypeError(`Expected { username, password }; got ${describeValue(said)}`)
    }
    const { username, password } = said
    const user = credentialString('username', username) || undefined
    native.answer(request, user, credentialString('password', password))
  } catch (error) {
    native.answer(request, undefined, undefined, `no credentials: ${messageOf(error)}`)
  }
}

/** Asks whether who shows these certificates, in hexadecimal DER, is `host`. */
function askAbout(native, request, number, host, certificates) {
  let refusal
  try {
    const judge = providers.get(number)?.deref()
    if (!judge) throw new Error('the client that owns `checkServerIdentity` no longer exists')
    judge(host, Buffer.from(certificates, 'hex'))
  } catch (error) {
    refusal = messageOf(error)
  }
  native.answer(request, undefined, undefined, refusal)
}

module.exports = { callProvider, providerId }
