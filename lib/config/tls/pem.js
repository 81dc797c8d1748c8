'use strict'

const { X509Certificate } = require('node:crypto')
const { elements, SEQUENCE } = require('./der.js')

/** What Node takes for a certificate in PEM. */
const BLOCK = /^-----BEGIN (?:X509 |TRUSTED )?CERTIFICATE-----\s*\n[^]*?\n-----END .*/gm

/** What Rust takes, too. */
const PLAIN = /^-----BEGIN CERTIFICATE-----\n[\w+/=\n]+-----END CERTIFICATE-----$/

/** Where a file may have a byte-order mark, or several that were joined. */
const MARKS = /(^|-----\n)\uFEFF/g

/** The text of a TLS option that is one, in Node as here. */
function textOf(name, value) {
  if (typeof value === 'string') return value
  if (ArrayBuffer.isView(value)) {
    return Buffer.from(value.buffer, value.byteOffset, value.byteLength).toString()
  }
  throw new TypeError(
    `Expected the TLS option \`${name}\` to be a string or a Buffer with PEM text`,
  )
}

/**
 * The certificates in a text that may hold other things, each as plain PEM. Like Node, it reads up to the first that
 * is damaged.
 *
 * @param {string} text
 * @returns {string[]}
 */
function certificatesIn(text) {
  const found = []
  for (const [block] of text.replace(/\r\n/g, '\n').replace(MARKS, '$1').matchAll(BLOCK)) {
    if (PLAIN.test(block) && isWhole(bytesOf(block))) {
      found.push(`${block}\n`)
      continue
    }
    const certificate = read(block)
    if (!certificate) break
    if (vouchesForServers(block, certificate)) found.push(certificate.toString())
  }
  return found
}

function bytesOf(block) {
  return Buffer.from(block.replace(/^-.*/gm, ''), 'base64')
}

/** Whether this is one element, as a certificate is. To read each takes long if there are many. */
function isWhole(bytes) {
  return bytes.length > 4 && bytes.readUInt32BE(0) === 0x30820000 + bytes.length - 4
}

function read(block) {
  try {
    return new X509Certificate(block)
  } catch {
    return undefined
  }
}

/** Those of these PEM texts that are not damaged; Node trusts no others. */
function readAll(texts) {
  return texts.map(read).filter(Boolean)
}

/** How DER writes "authenticates servers". */
const SERVERS = Buffer.from('06082b06010505070301', 'hex')

/**
 * Whether a TRUSTED CERTIFICATE may vouch for servers. What it is trusted for follows it: a list of uses, and one of
 * uses for which it is not.
 */
function vouchesForServers(block, { raw }) {
  const all = bytesOf(block)
  const lists = elements(all.subarray(raw.length)).flatMap(({ content }) => elements(content))
  const [trusted, rejected] = [SEQUENCE, 0xa0].map((tag) => lists.find((list) => list.tag === tag))
  return !rejected?.content.includes(SERVERS) && (!trusted || trusted.content.includes(SERVERS))
}

/** Says why a text that should be PEM is none, without any of it, since it may be a key. */
function pemErrorReason(text) {
  if (!text.includes('-----BEGIN'))
    return 'it has no -----BEGIN line; file names and DER are not accepted'
  if (text.includes('\\n'))
    return 'its line breaks are the literal characters \\n: pass value.replaceAll("\\\\n", "\\n")'
  if (!text.trim().includes('\n')) return 'its line breaks are missing'
  if (/^[^\S\n]+-----BEGIN/m.test(text)) return 'its lines are indented'
  return 'it is damaged'
}

module.exports = { certificatesIn, readAll, textOf, pemErrorReason }
