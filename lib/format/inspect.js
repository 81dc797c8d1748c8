// @ts-check
'use strict'

// How locks appear in `console.log`.

const util = require('node:util')

const INSPECT = Symbol.for('nodejs.util.inspect.custom')

/**
 * Formats `fields` like an instance of the class `name`.
 *
 * @param {string} name
 * @param {object} fields
 * @param {[depth: number | null, options: util.InspectOptions]} args   of the custom inspect method
 */
function inspectAs(name, fields, [depth, options]) {
  if (depth !== null && depth < 0) return `[${name}]`
  return `${name} ${util.inspect(fields, { ...options, depth })}`
}

module.exports = { INSPECT, inspectAs }
