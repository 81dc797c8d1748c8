'use strict'

const { describeValue } = require('../../format/redact.js')

/**
 * As whom a client of `redis` and `@redis/client` 4 to 6 logs in when it connects.
 *
 * @param {any} options   of the client, or the `defaults` of a cluster client
 * @param {boolean} sendsHello   and not AUTH; then it logs in only with a password
 * @returns {import('./session.js').Login}
 */
function loginOf(options, sendsHello) {
  const provider = options?.credentialsProvider
  if (provider) mustProvide(provider)
  const said = provider ? repeatedBy(provider, options) : options
  if (provider && !said) return { credentials: asking(provider, sendsHello) }
  const { username, password } = said ?? {}
  return password || !sendsHello ? { username, password } : {}
}

function mustProvide(provider) {
  const method = isStream(provider) ? 'subscribe' : 'credentials'
  if (typeof provider[method] === 'function') return
  throw new TypeError(
    `Expected \`credentialsProvider\` to be an object with the method \`${method}\`; got ${describeValue(provider)}`,
  )
}

/** The providers that 5 and 6 make of a `username` and a `password`, and of a URL; as bundlers and Bun may rewrite them. */
const OF_OPTIONS = /^async\(\)=>\(\{username:([\w$]+)\.username,password:\1\.password\}\)$/
const OF_URL =
  /^async\(\)=>\(\{username:([\w$]+)\?decodeURIComponent\(\1\):(undefined|void0),password:([\w$]+)\?decodeURIComponent\(\3\):\2\}\)$/

/** The options that a provider repeats. */
const repeated = new WeakMap()

/**
 * The options that a provider only repeats, if it does. They are read, as clients with equal settings share a connection.
 * A duplicate() with another password has the provider of the original, and so its password.
 */
function repeatedBy(provider, options) {
  const known = repeated.get(provider)
  if (known) return known
  const text = String(provider.credentials).replace(/\s+/g, '')
  const isTheirs = OF_OPTIONS.test(text)
    ? readsThese(options, provider)
    : OF_URL.test(text) && isOfUrl(options)
  if (!isTheirs) return undefined
  repeated.set(provider, options)
  return options
}

/** A URL with a password and no user leaves the `username` beside it in the options, though it does not count. */
function isOfUrl({ url, username }) {
  return url && !(username && String(url).includes('//:'))
}

/** Such a provider reads its options before it returns. One of the program's may look the same, and may fail. */
function readsThese(options, provider) {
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

const askers = [new WeakMap(), new WeakMap()]

/** A function that asks a provider, as the client does at each connection; always the same one. */
function asking(provider, sendsHello) {
  const known = askers[Number(sendsHello)]
  let ask = known.get(provider)
  if (!ask) {
    ask = async () => {
      const said = isStream(provider) ? latest(provider) : provider.credentials()
      const { username, password } = await said
      if (!password && (sendsHello || !username)) return {}
      return { username, password: password ?? '' }
    }
    known.set(provider, ask)
  }
  return ask
}

function isStream({ type }) {
  return type === 'streaming-credentials-provider'
}

/** The stream's current credentials, which is enough: the next connection asks again. */
async function latest(stream) {
  const [credentials, subscription] = await stream.subscribe({ onNext() {}, onError() {} })
  subscription.dispose()
  return credentials
}

module.exports = { loginOf }
