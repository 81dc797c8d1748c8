'use strict'

// Reads the credentials of `redis` and `@redis/client` 4 to 6, including credential providers.

const { describeValue } = require('../../format/redact.js')

/**
 * Returns the credentials that a client sends when it connects.
 *
 * @param {any} options   of the client, or the `defaults` of a cluster client
 * @param {boolean} sendsHello   whether it uses HELLO, which authenticates only if there is a password
 * @returns {import('./session.js').Credentials}
 */
function credentialsOf(options, sendsHello) {
  const provider = options?.credentialsProvider
  if (provider) assertProvider(provider)
  const source = provider ? staticOptionsOf(provider, options) : options
  if (provider && !source) return { credentials: fetcherFor(provider, sendsHello) }
  const { username, password } = source ?? {}
  return password || !sendsHello ? { username, password } : {}
}

function assertProvider(provider) {
  const method = isStream(provider) ? 'subscribe' : 'credentials'
  if (typeof provider[method] === 'function') return
  throw new TypeError(
    `Expected \`credentialsProvider\` to be an object with the method \`${method}\`; got ${describeValue(provider)}`,
  )
}

/**
 * The source of the providers that 5 and 6 generate from `username` and `password`, or from a URL.
 * The patterns allow for rewriting by bundlers and Bun.
 */
const OPTIONS_PROVIDER = /^async\(\)=>\(\{username:([\w$]+)\.username,password:\1\.password\}\)$/
const URL_PROVIDER =
  /^async\(\)=>\(\{username:([\w$]+)\?decodeURIComponent\(\1\):(undefined|void0),password:([\w$]+)\?decodeURIComponent\(\3\):\2\}\)$/

/** The options that each generated provider was built from. */
const staticOptions = new WeakMap()

/**
 * If the client generated this provider from static options, returns those options. Using them
 * directly lets clients with equal settings share a connection. A duplicate() with a different
 * password keeps the original's provider, and therefore the original's password.
 */
function staticOptionsOf(provider, options) {
  const known = staticOptions.get(provider)
  if (known) return known
  const text = String(provider.credentials).replace(/\s+/g, '')
  const isGenerated = OPTIONS_PROVIDER.test(text)
    ? readsOptions(options, provider)
    : URL_PROVIDER.test(text) && usesUrlCredentials(options)
  if (!isGenerated) return undefined
  staticOptions.set(provider, options)
  return options
}

/**
 * A URL with a password but no user leaves a separate `username` in the options, but ignores it.
 */
function usesUrlCredentials({ url, username }) {
  return url && !(username && String(url).includes('//:'))
}

/**
 * Probes whether the provider reads these options synchronously, as a generated one does. An
 * application's provider may have the same source, and may fail.
 */
function readsOptions(options, provider) {
  if (!options.username && !options.password) return false
  const before = Object.getOwnPropertyDescriptor(options, 'password')
  let isRead = false
  const get = () => void (isRead = true)
  const probe = { get, configurable: true, enumerable: true }
  // The options may be frozen.
  if (!Reflect.defineProperty(options, 'password', probe)) return false
  provider.credentials().catch(() => {})
  if (before) Object.defineProperty(options, 'password', before)
  else delete options.password
  return isRead
}

const fetchers = [new WeakMap(), new WeakMap()]

/**
 * Returns a memoized function that queries the provider, as the client does for each connection.
 */
function fetcherFor(provider, sendsHello) {
  const known = fetchers[Number(sendsHello)]
  let fetcher = known.get(provider)
  if (!fetcher) {
    fetcher = async () => {
      const source = isStream(provider) ? latest(provider) : provider.credentials()
      const { username, password } = await source
      if (!password && (sendsHello || !username)) return {}
      return { username, password: password ?? '' }
    }
    known.set(provider, fetcher)
  }
  return fetcher
}

function isStream({ type }) {
  return type === 'streaming-credentials-provider'
}

/** Fetches a streaming provider's current credentials. The next connection fetches them again. */
async function latest(stream) {
  const [credentials, subscription] = await stream.subscribe({ onNext() {}, onError() {} })
  subscription.dispose()
  return credentials
}

module.exports = { credentialsOf }
