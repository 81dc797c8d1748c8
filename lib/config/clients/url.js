'use strict'

const { describeName } = require('../../format/redact.js')

/**
 * A URL, as text or as a URL object:
 *
 *     redis://[[username]:password@]host[:port][/db]   valkey: is the same; rediss:, valkeys: with TLS
 *     redis+sentinel://[[username]:password@]host[:port][,host[:port]…][/db]?name=mymaster
 *     redis+cluster://[[username]:password@]host[:port][,host[:port]…]
 *     unix:///path/to/redis.sock[?db=1]
 *     memory:[name]
 */
module.exports = {
  is: (input) => typeof input === 'string' || isUrl(input),
  read: (input) => parse(typeof input === 'string' ? input : input?.href),
  unbracketed,
  unquoted,
}

/** Not by `instanceof`: a test runner may have its own class URL. */
function isUrl(input) {
  return typeof input?.href === 'string' && typeof input.protocol === 'string'
}

/** A server, or who knows it; with an `s` behind the first word, all is encrypted. */
const SCHEME = /^(?:redis|valkey)(s?)(?:\+(sentinel|cluster))?:$/

/** Schemes of other URLs that people have for Redis. Any other word before a colon may be a password. */
const OTHER_SCHEME = /^(?:https?|tcp|tls|ssl|wss?|sentinel|cluster):$/

function parse(given) {
  if (typeof given !== 'string') throw problem('it is neither a string nor a URL')
  const text = unquoted(given)
  if (/^(?:undefined|null)?$/.test(text)) {
    throw problem(`it is ${text || 'empty'}: is an environment variable missing?`)
  }
  if (SEVERAL.test(text)) throw problem('it contains several URLs: pass a list of URLs')
  const scheme = /^[a-z+]+:/i.exec(text)?.[0].toLowerCase()
  if (scheme === 'memory:') return { memory: text.slice(scheme.length) }
  if (/^[\w.-]+:\d+$/.test(text)) throw problem('it has no scheme, as in redis://host:6379')
  if (scheme === 'unix:') return unix(text)
  const [known, s, kind = 'tcp'] = SCHEME.exec(scheme) ?? []
  if (known) return { tcp, sentinel, cluster }[kind](text, s !== '')
  throw problem(OTHER_SCHEME.test(scheme) ? `its scheme is ${scheme}` : 'it has no scheme')
}

const SEVERAL = /[\s,;]["']?(?:redis|valkey)s?(?:\+\w+)?:\/\//i

/** Files of environment variables leave quotes and line ends in the value. */
function unquoted(text) {
  const [, , inner] = /^\s*(["'])(.*)\1\s*$/s.exec(text) ?? []
  return (inner ?? text).trim()
}

/** An IPv6 address is the same with and without the brackets that it has in a URL. */
function unbracketed(host) {
  return typeof host === 'string' ? host.replace(/^\[(.*)\]$/, '$1') : host
}

/** `URL` allows only one host, so each is parsed in a URL of its own. */
function hostByHost(text, tls, more) {
  const [, start, hosts, rest] = /^([^/]*\/\/(?:[^/?#]*@)?)([^/?#]*)(.*)$/s.exec(text) ?? []
  if (!hosts) throw problem('it has no host')
  return hosts.split(',').map((host) => tcp(start + host + rest, tls, more))
}

function cluster(text, tls) {
  const all = hostByHost(text, tls)
  const [{ db, username, password }] = all
  return {
    cluster: all.map(({ host, port, family }) => ({ host, port, family })),
    ...{ db, username, password },
    tls: tls || undefined,
  }
}

function sentinel(text, tls) {
  const all = hostByHost(text, tls, OF_SENTINEL)
  const [{ name, sentinelUsername, sentinelPassword, ...first }] = all
  if (!name) throw problem('it has no parameter `name`')
  return {
    sentinels: all.map(({ host, port, family }) => ({ host, port, family })),
    name,
    sentinelUsername,
    sentinelPassword,
    sentinelTLS: tls || undefined,
    db: first.db,
    username: first.username,
    password: first.password,
    tls: first.tls,
  }
}

const OF_SENTINEL = ['name', 'sentinelUsername', 'sentinelPassword']

function tcp(text, tls, more = []) {
  const { hostname, port, username, password, pathname, searchParams, hash, search } = url(text)
  if (hostname === '') throw problem('it has no host')
  if (hostname.includes(',')) throw problem(SEVERAL_HOSTS)
  // What comes before it is not the host, but a part of the password.
  if (/@/.test(pathname + hash + (more.length > 0 ? '' : search))) throw problem(UNENCODED)
  if (hash) throw problem(AFTER_HASH)

  const { db, family, ...others } = query(searchParams, ['db', 'family', ...more])
  const path = pathname.replace(/^\//, '')
  if (path && db !== undefined && path !== db) throw problem('it names two databases')
  return {
    host: decode(hostname),
    port: port || undefined,
    family,
    db: path || db,
    username: decode(username),
    password: decode(password),
    tls: tls || undefined,
    ...others,
  }
}

function unix(text) {
  if (/^unix:\/\/[^/]*@/i.test(text))
    throw problem('the credentials for a unix socket go after its path: ?username=…&password=…')
  const { hostname, pathname, searchParams, hash } = url(text)
  if (hash) throw problem(AFTER_HASH)
  if (hostname !== '')
    throw problem('a unix socket needs three slashes: unix:///path/to/redis.sock')
  if (pathname.length < 2) throw problem('it has no path')
  // A URL without a host has no place for a user.
  const { db, username, password } = query(searchParams, ['db', 'username', 'password'])
  return { path: decode(pathname), db, username, password }
}

function query(params, known) {
  for (const name of params.keys()) {
    if (!known.includes(name)) throw problem(`it has the unknown parameter ${describeName(name)}`)
  }
  return Object.fromEntries(params)
}

// The errors of URL and decodeURIComponent are not passed on: they contain the password.

function url(text) {
  try {
    return new URL(text)
  } catch {
    const [, hosts] = /^[^/]*\/\/(?:.*@)?([^/?#]*)/s.exec(text) ?? []
    if (hosts?.includes(',')) throw problem(SEVERAL_HOSTS)
    if (/^[\da-f]*:[\da-f]*:/i.test(hosts)) throw problem('an IPv6 address needs [ and ] around it')
    throw problem(`it cannot be parsed: a port is 65535 at most, and ${UNENCODED}`)
  }
}

const SEVERAL_HOSTS = 'with several hosts, it must start with redis+sentinel: or redis+cluster:'
const AFTER_HASH = 'it has a part after #, which must be written as %23 in a password'
const UNENCODED = 'special characters in a password must be percent-encoded'

function decode(part) {
  try {
    return decodeURIComponent(part)
  } catch {
    throw problem('it has a % that encodes no character: write it as %25')
  }
}

function problem(what) {
  return new TypeError(
    `Expected the URL \`source\` to be like redis://user:password@host:6379/0, rediss:, valkey:, valkeys:, redis+sentinel:, redis+cluster:, unix:///path or memory:; ${what}`,
  )
}
