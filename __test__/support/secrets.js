'use strict'

const { inspect } = require('node:util')
const { Random } = require('../faults/random.js')

const LETTERS = [...'abcdefghijkmnpqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ23456789']
/** What has a meaning in a URL, a shell, a file or a certificate. */
const SPECIAL = [...'/?#@:%&= +"\'\\\n,[.ä', '://', '']

/**
 * Passwords with every special character, the same ones for the same seed.
 *
 * @param {number} seed
 * @returns {Secret[]}
 *
 * @typedef {{ text: string, traces: string[] }} Secret   each trace in an output gives it away
 */
function secrets(seed) {
  const chance = new Random(seed)
  const word = () => Array.from({ length: 9 }, () => chance.oneOf(LETTERS)).join('')
  return SPECIAL.map((special) => {
    const parts = [word(), word()]
    return { text: parts.join(special), traces: parts.flatMap(tracesOf) }
  })
}

/** A part of a secret as text, in base64, and as a list of bytes. (In a URL, its letters stay as they are.) */
function tracesOf(part) {
  const bytes = [...Buffer.from(part)]
  const inHex = bytes.map((byte) => byte.toString(16))
  const encoded = [0, 1, 2].map((before) => inBase64(part, before))
  return [part, ...encoded, inHex.join(''), inHex.join(), bytes.join()]
}

/** What base64 makes of a text behind so many other bytes, without the letters that depend on its neighbours. */
function inBase64(text, before) {
  const encoded = Buffer.from('_'.repeat(before) + text).toString('base64')
  return encoded.slice(before === 0 ? 0 : 4, Math.floor((before + text.length) / 3) * 4)
}

const EVERYTHING = {
  depth: 9,
  showHidden: true,
  maxStringLength: Infinity,
  maxArrayLength: Infinity,
}

/** All that could be printed or logged of a value, with a comma between the items of each list. */
function outputOf(value) {
  const texts = [inspect(value, EVERYTHING)]
  for (let error = value; error instanceof Error; error = error.cause) {
    texts.push(error.message, error.stack, JSON.stringify(error))
  }
  return texts.join('\n').replace(/[\s,]+/g, ',')
}

/** Whether a secret is in an output. */
function leaksSecret(output, { traces }) {
  return traces.some((trace) => output.includes(trace))
}

module.exports = { outputOf, secrets, leaksSecret }
