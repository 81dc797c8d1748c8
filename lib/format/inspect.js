// @ts-check
'use strict'

// How locks appear in `console.log`.

const util = require('node:util')

const INSPECT = Symbol.for('nodejs.util.inspect.custom')

/**
 * Formats the `properties` of a lock like an instance of the class `name`.
 *
 * A clone of a lock, or a Proxy, has its prototype but not its private fields, so its getters throw. It
 * is returned as it is, which makes `util.inspect` format it like any other object.
 *
 * @param {string} name
 * @param {any} lock
 * @param {string[]} properties
 * @param {[depth: number | null, options: util.InspectOptions]} args   of the custom inspect method
 */
function inspectAs(name, lock, properties, [depth, options]) {
  if (depth !== null && depth < 0) return `[${name}]`
  let fields
  try {
    fields = Object.fromEntries(properties.map((property) => [property, lock[property]]))
  } catch {
    return lock
  }
  return `${name} ${util.inspect(fields, { ...options, depth })}`
}

module.exports = { INSPECT, inspectAs }
