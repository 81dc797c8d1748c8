'use strict'

// Reads PEM certificates as leniently as Node does.

const { X509Certificate } = require('node:crypto')
const { elements, SEQUENCE } = require('./der.js')

/**
 * A PEM certificate block as Node accepts it. Without an END line, it extends to the end of the text,
 * which each later BEGIN line would otherwise search again.
 */
const BLOCK =
  /^-----BEGIN (?:X509 |TRUSTED )?CERTIFICATE-----[^\S\n]*\n[^]*?(\n-----END .*|(?![^]))/gm

/** The stricter form that the addon accepts. */
const PLAIN = /^-----BEGIN CERTIFICATE-----\n[\w+/=\n]+-----END CERTIFICATE-----$/

/** Byte-order marks at the start of a file, or of each of several concatenated files. */
const BYTE_ORDER_MARKS = /(^|-----\n)\uFEFF/g

/** Converts a TLS option to a string. Like Node, accepts strings and buffers. */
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
 * Extracts each certificate from a string as plain PEM, ignoring other content. Like Node, stops at
 * the first corrupt certificate.
 *
 * @param {string} text
 * @param {(settings: import('./der.js').Element[]) => boolean} [isWanted]   selects by trust settings
 * @returns {string[]}
 */
function certificatesIn(text, isWanted = () => true) {
  const found = []
  for (const [block, end] of text
    .replace(/\r\n/g, '\n')
    .replace(BYTE_ORDER_MARKS, '$1')
    .matchAll(BLOCK)) {
    if (!end) break
    if (PLAIN.test(block) && isWhole(bytesOf(block))) {
      found.push(`${block}\n`)
      continue
    }
    const certificate = read(block)
    const settings = certificate && trustSettings(block, certificate)
    if (!settings) break
    if (isWanted(settings)) found.push(certificate.toString())
  }
  return found
}

/** Like `certificatesIn`, but omits certificates whose trust settings exclude server authentication. */
function authoritiesIn(text) {
  return certificatesIn(text, isTrustedForServerAuth)
}

function bytesOf(block) {
  return Buffer.from(block.replace(/^-.*/gm, ''), 'base64')
}

/**
 * Whether the bytes are exactly one DER sequence. Fully parsing many certificates would be slow.
 */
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

/** Parses PEM certificates, and skips corrupt ones, which Node does not trust either. */
function readAll(texts) {
  return texts.map(read).filter(Boolean)
}

/** The DER encodings of the OIDs serverAuth and anyExtendedKeyUsage. */
const SERVER_USES = ['06082b06010505070301', '0604551d2500'].map((hex) => Buffer.from(hex, 'hex'))

/**
 * The trust settings that follow a TRUSTED CERTIFICATE, or undefined if they are corrupt. They may
 * have a list of trusted uses and a list of rejected uses.
 */
function trustSettings(block, { raw }) {
  try {
    return elements(bytesOf(block).subarray(raw.length)).flatMap(({ content }) => elements(content))
  } catch {
    return undefined
  }
}

/** Whether these trust settings allow server authentication. */
function isTrustedForServerAuth(lists) {
  const [trusted, rejected] = [SEQUENCE, 0xa0].map((tag) => lists.find((list) => list.tag === tag))
  const coversServers = (list) => SERVER_USES.some((use) => list?.content.includes(use))
  return !coversServers(rejected) && (!trusted || coversServers(trusted))
}

/** The start of DER that was decoded as UTF-8: the tag of a sequence, and soon a binary byte. */
const DER = /^0.?[\p{Cc}\uFFFD]/su

/** Explains why a string is not valid PEM, without quoting it, because it may be a private key. */
function pemErrorReason(text) {
  if (text.trim() === '') return 'it is empty'
  if (DER.test(text))
    return 'it is DER; convert it with "openssl x509" or "openssl pkey" and "-inform der"'
  if (!text.includes('-----BEGIN')) return 'it has no -----BEGIN line; file names are not accepted'
  if (text.includes('\\n'))
    return 'its line breaks are the literal characters \\n: pass value.replaceAll("\\\\n", "\\n")'
  if (!text.trim().includes('\n')) return 'its line breaks are missing'
  if (/(?:^|\n)[^\S\n]+-----BEGIN/.test(text)) return 'its lines are indented'
  return 'it is damaged'
}

module.exports = { authoritiesIn, certificatesIn, readAll, textOf, pemErrorReason }
