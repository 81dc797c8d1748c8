'use strict'

// Damages PEM and DER files.

const { elements } = require('../../../lib/config/tls/der.js')

const OCTET_STRING = 0x04
const CONSTRUCTED = 0x20

/** The DER of a file, which is a Buffer, or PEM text with one block. */
function derOf(file) {
  return Buffer.isBuffer(file) ? file : Buffer.from(file.replace(/^-.*/gm, ''), 'base64')
}

/** A copy of a file with other DER. */
function withDer(file, der) {
  if (Buffer.isBuffer(file)) return der
  return file.replace(/^[^-]+^/m, der.toString('base64').replace(/.{1,64}/g, '$&\n'))
}

/** Changes, inserts or removes a few bytes, either of the file itself or of its DER. */
function damageBytes(file, random) {
  const below = (limit) => Math.floor(random.between(0, limit))
  const change = (bytes) => {
    const at = below(bytes.length)
    const count = random.oneOf([1, 1, 1, 2, 8, 100])
    const [removed, inserted] = random.oneOf([
      [count, count],
      [0, count],
      [count, 0],
    ])
    const noise = Buffer.from(Array.from({ length: inserted }, () => below(256)))
    return Buffer.concat([bytes.subarray(0, at), noise, bytes.subarray(at + removed)])
  }
  return random.is(0.2) ? change(Buffer.from(file)) : withDer(file, change(derOf(file)))
}

/**
 * Returns one copy of a file for each DER element, in which that element's content starts with an
 * additional `byte`. The enclosing lengths stay right.
 */
function lengthenEach(file, byte) {
  return lengthenedCopies(derOf(file), byte).map((der) => withDer(file, der))
}

function lengthenedCopies(der, byte) {
  return elements(der).flatMap(({ tag, content, end }, index, all) => {
    const [before, after] = [der.subarray(0, all[index - 1]?.end ?? 0), der.subarray(end)]
    return [Buffer.concat([Buffer.of(byte), content]), ...nestedCopies(tag, content, byte)].map(
      (longer) => Buffer.concat([before, encode(tag, longer), after]),
    )
  })
}

/** Keys, PKCS #12 files and X.509 extensions also nest DER in octet strings. */
function nestedCopies(tag, content, byte) {
  if (tag !== OCTET_STRING && !(tag & CONSTRUCTED)) return []
  try {
    return lengthenedCopies(content, byte)
  } catch {
    return []
  }
}

/** One DER element. */
function encode(tag, content) {
  return Buffer.concat([header(tag, content.length), content])
}

function header(tag, length) {
  if (length < 0x80) return Buffer.of(tag, length)
  return length < 0x100 ? Buffer.of(tag, 0x81, length) : Buffer.of(tag, 0x82, length >> 8, length)
}

module.exports = { damageBytes, derOf, encode, lengthenEach, withDer }
