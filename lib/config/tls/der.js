'use strict'

// A minimal ASN.1 reader.

/**
 * A value in DER, or in BER, which some programs write into PKCS #12 files.
 *
 * @typedef {{ tag: number, content: Buffer, end: number }} Element
 */

const SEQUENCE = 0x30

/** Limits nested segments, because each level scans its content again. OpenSSL allows fewer. */
const MAX_SEGMENT_DEPTH = 10

/**
 * Parses consecutive elements.
 *
 * @param {Buffer} bytes
 * @returns {Element[]}
 */
function elements(bytes) {
  const found = []
  for (let at = 0; at < bytes.length; at = found.at(-1).end) found.push(elementAt(bytes, at))
  return found
}

/** @returns {Element} */
function elementAt(bytes, at) {
  const [tag, first] = bytes.subarray(at, at + 2)
  // Indefinite length: two zero bytes follow the last nested element.
  if (first === 0x80) {
    let end = at + 2
    while (bytes.readUInt16BE(end) !== 0) end = elementAt(bytes, end).end
    return { tag, content: bytes.subarray(at + 2, end), end: end + 2 }
  }
  const digits = first > 0x80 ? first & 0x7f : 0
  const start = at + 2 + digits
  const end = start + (digits > 0 ? bytes.readUIntBE(at + 2, digits) : first)
  if (!(end <= bytes.length)) throw new RangeError('The element is truncated')
  return { tag, content: bytes.subarray(start, end), end }
}

/** The bytes of an OCTET STRING, which BER may split into segments. */
function octets({ tag, content }, depth = 0) {
  if (!(tag & 0x20)) return content
  if (depth === MAX_SEGMENT_DEPTH) throw new RangeError('The segments are nested too deeply')
  return Buffer.concat(elements(content).map((segment) => octets(segment, depth + 1)))
}

module.exports = { SEQUENCE, elementAt, elements, octets }
