'use strict'

// Password-based decryption for PKCS #12 files.

const { createDecipheriv, createHash, pbkdf2Sync } = require('node:crypto')
const { elements, octets } = require('./der.js')

/** The OIDs of the supported encryption schemes, in hex. */
const PBES2 = '2a864886f70d01050d'
const TRIPLE_DES_BY_SHA1 = '2a864886f70d010c0103'

const CIPHERS = {
  '60864801650304012a': ['aes-256-cbc', 32],
  '608648016503040116': ['aes-192-cbc', 24],
  '608648016503040102': ['aes-128-cbc', 16],
  '2a864886f70d0307': ['des-ede3-cbc', 24],
}

const DIGESTS = {
  '2a864886f70d0207': 'sha1',
  '2a864886f70d0209': 'sha256',
  '2a864886f70d020a': 'sha384',
  '2a864886f70d020b': 'sha512',
}

/**
 * Decrypts a part of a PKCS #12 file.
 *
 * @param {import('./der.js').Element} algorithm
 * @param {Buffer} secret
 * @param {string} passphrase
 * @returns {Buffer}
 */
function decrypt(algorithm, secret, passphrase) {
  const [name, parameters] = elements(algorithm.content)
  const { cipher, key, iv } = lookUp(KEY_DERIVATIONS, name)(parameters, passphrase)
  const decipher = createDecipheriv(cipher, key, iv)
  return Buffer.concat([decipher.update(secret), decipher.final()])
}

const KEY_DERIVATIONS = {
  [PBES2](parameters, passphrase) {
    const [derivation, encryption] = elements(parameters.content)
    const [salt, rounds, ...more] = elements(elements(derivation.content)[1].content)
    const [name, iv] = elements(encryption.content)
    const [cipher, length] = lookUp(CIPHERS, name)
    // The length of the key may come before the digest.
    const digest = more.find(({ tag }) => tag !== rounds.tag)
    const hash = digest ? lookUp(DIGESTS, elements(digest.content)[0]) : 'sha1'
    const key = pbkdf2Sync(passphrase, octets(salt), numberIn(rounds), length, hash)
    return { cipher, key, iv: octets(iv) }
  },

  [TRIPLE_DES_BY_SHA1](parameters, passphrase) {
    const [salt, rounds] = elements(parameters.content)
    const derived = (purpose, length) =>
      derive(purpose, length, passphrase, octets(salt), numberIn(rounds))
    return { cipher: 'des-ede3-cbc', key: derived(1, 24), iv: derived(2, 8) }
  },
}

function lookUp(algorithms, name) {
  const found = algorithms[name.content.toString('hex')]
  if (!found) throw new Error('unsupported algorithm')
  return found
}

function numberIn({ content }) {
  return content.readUIntBE(0, content.length)
}

/** The key derivation function of RFC 7292, appendix B.2, with SHA-1. */
function derive(purpose, length, passphrase, salt, rounds) {
  const BLOCK = 64
  const filled = (bytes) => Buffer.alloc(Math.ceil(bytes.length / BLOCK) * BLOCK, bytes)
  const text = Buffer.from(`${passphrase}\0`, 'utf16le').swap16()
  const input = Buffer.concat([filled(salt), filled(text)])
  const derived = []
  for (let count = 0; count < length; count += 20) {
    let hash = Buffer.concat([Buffer.alloc(BLOCK, purpose), input])
    for (let round = 0; round < rounds; round++) hash = createHash('sha1').update(hash).digest()
    derived.push(hash)
    const more = Buffer.alloc(BLOCK, hash)
    for (let at = 0; at < input.length; at += BLOCK) add(input.subarray(at, at + BLOCK), more)
  }
  return Buffer.concat(derived).subarray(0, length)
}

/** Adds `more` + 1 to `number` in place. Both are big-endian and of equal length. */
function add(number, more) {
  let carry = 1
  for (let at = number.length - 1; at >= 0; at--) {
    carry += number[at] + more[at]
    number[at] = carry
    carry >>= 8
  }
}

module.exports = { decrypt }
