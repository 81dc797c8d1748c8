'use strict'

// Reads the `pfx` option (PKCS #12).

const { createPrivateKey, X509Certificate } = require('node:crypto')
const { createSecureContext } = require('node:tls')
const { decrypt } = require('./decrypt.js')
const { elementAt, elements, octets, SEQUENCE } = require('./der.js')

/** The OIDs of the content and bag types, in hex. */
const DATA = '2a864886f70d010701'
const KEY = '2a864886f70d010c0a0101'
const ENCRYPTED_KEY = '2a864886f70d010c0a0102'
const CERTIFICATE = '2a864886f70d010c0a0103'
const SAFE_CONTENTS = '2a864886f70d010c0a0106'

/** Limits nested bags, because each level can scan its content again. OpenSSL allows fewer. */
const MAX_BAG_DEPTH = 30

/**
 * Extracts the key, its certificate and any other certificates from a PKCS #12 file. Node can use
 * such a file, but does not expose its contents.
 *
 * @param {Buffer | string | { buf: Buffer | string, passphrase?: string }} value
 * @param {string} [defaultPassphrase]
 * @returns {import('./client-identity.js').Parts}
 */
function readPfx(value, defaultPassphrase) {
  const passphrase = value?.passphrase || defaultPassphrase || ''
  let pfx
  try {
    pfx = Buffer.from(value?.buf ?? value)
    // Verifies the passphrase and the file's integrity.
    createSecureContext({ pfx, ...(passphrase && { passphrase }) })
    return identityIn(pfx, passphrase)
  } catch (error) {
    throw new TypeError(
      `The TLS option \`pfx\` cannot be used: ${pfxErrorReason(error, passphrase)}`,
    )
  }
}

/** Uses our own messages, because OpenSSL's might quote the input. */
function pfxErrorReason({ message }, passphrase) {
  if (/unsupported/i.test(message)) {
    return 'it is damaged, or its encryption is not supported; export it again, with AES'
  }
  if (/mac verify/i.test(message)) {
    return passphrase
      ? '`passphrase` is wrong, or the file is damaged'
      : 'pass its passphrase as `passphrase`; if it has none, it is damaged'
  }
  return 'it is damaged, or not a PKCS #12 file with a key and its certificate'
}

function identityIn(pfx, passphrase) {
  const bags = partsOf(pfx).flatMap((part) => bagsIn(part, passphrase))
  const key = bags.map((bag) => keyIn(bag, passphrase)).find(Boolean)
  const certificates = bags.map(certificateIn).filter(Boolean)
  const own = certificates.find((certificate) => certificate.checkPrivateKey(key))
  return { own, others: certificates.filter((certificate) => certificate !== own), key }
}

function partsOf(pfx) {
  // As in Node, bytes after the file's one element are ignored, such as a line break.
  const file = elementAt(pfx, 0)
  const [, safe] = elements(file.content)
  const [all] = elements(dataOf(safe))
  return elements(all.content)
}

/** The content of an unencrypted part. */
function dataOf({ content }) {
  const [, data] = elements(content)
  return octets(elements(data.content)[0])
}

function bagsIn(part, passphrase) {
  const [kind, value] = elements(part.content)
  const isPlain = kind.content.toString('hex') === DATA
  return flattenBags(isPlain ? dataOf(part) : decrypted(value, passphrase))
}

/** Reads a list of bags. A bag may itself contain such a list (RFC 7292, section 4.2.6). */
function flattenBags(bytes, depth = 0) {
  if (depth > MAX_BAG_DEPTH) throw new RangeError('The bags are nested too deeply')
  return elements(elementAt(bytes, 0).content).flatMap((bag) => {
    const [type, { content }] = elements(bag.content)
    const name = type.content.toString('hex')
    return name === SAFE_CONTENTS ? flattenBags(content, depth + 1) : { name, content }
  })
}

function decrypted(value, passphrase) {
  const [encrypted] = elements(value.content)
  const [, content] = elements(encrypted.content)
  const [, algorithm, secret] = elements(content.content)
  return decrypt(algorithm, octets(secret), passphrase)
}

function keyIn({ name, content }, passphrase) {
  if (name !== KEY && name !== ENCRYPTED_KEY) return undefined
  const secret = name === ENCRYPTED_KEY && { passphrase }
  return createPrivateKey({ key: content, format: 'der', type: 'pkcs8', ...secret })
}

function certificateIn({ name, content }) {
  if (name !== CERTIFICATE) return undefined
  const [, der] = elements(elements(content).find(({ tag }) => tag === SEQUENCE).content)
  return new X509Certificate(octets(elements(der.content)[0]))
}

module.exports = { readPfx }
