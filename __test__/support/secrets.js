'use strict'

const { inspect } = require('node:util')
const { Random } = require('../faults/random.js')

const LETTERS = [...'abcdefghijkmnpqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ23456789']
/** Characters with a special meaning in URLs, shells, files or certificates. */
const SPECIAL = [...'/?#@:%&= +"\'\\\n,[.ä', '://', '']

/**
 * Generates one password for each special character, deterministically for a seed.
 *
 * @param {number} seed
 * @returns {Secret[]}
 *
 * @typedef {{ text: string, traces: string[] }} Secret   any trace in an output is a leak
 */
function secrets(seed) {
  const random = new Random(seed)
  const word = () => Array.from({ length: 9 }, () => random.oneOf(LETTERS)).join('')
  return SPECIAL.map((special) => {
    const parts = [word(), word()]
    return { text: parts.join(special), traces: parts.flatMap(tracesOf) }
  })
}

/**
 * A part of a secret as text, in base64 and as a list of bytes. URL encoding leaves its letters
 * unchanged.
 */
function tracesOf(part) {
  const bytes = [...Buffer.from(part)]
  const inHex = bytes.map((byte) => byte.toString(16))
  const encoded = [0, 1, 2].map((before) => inBase64(part, before))
  return [part, ...encoded, inHex.join(''), inHex.join(), bytes.join()]
}

/**
 * The base64 form of a text at byte offset `before`, without the characters that depend on adjacent
 * bytes.
 */
function inBase64(text, before) {
  const encoded = Buffer.from('_'.repeat(before) + text).toString('base64')
  return encoded.slice(before === 0 ? 0 : 4, Math.floor((before + text.length) / 3) * 4)
}

const INSPECT_OPTIONS = {
  depth: 9,
  showHidden: true,
  maxStringLength: Infinity,
  maxArrayLength: Infinity,
}

/** Everything that could be printed or logged for a value, with whitespace normalized to commas. */
function outputOf(value) {
  const texts = [inspect(value, INSPECT_OPTIONS)]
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
