'use strict'

// Helpers for comparing and enumerating option objects.

/** Whether two objects have the same properties and values. `before` may be undefined. */
function shallowEqual(before, now) {
  if (before === undefined) return false
  for (const name in now) if (!Object.is(now[name], before[name])) return false
  for (const name in before) if (!Object.is(now[name], before[name])) return false
  return true
}

/**
 * The names of an object's own and inherited enumerable properties, except those inherited from
 * `Object.prototype`.
 *
 * @param {any} object
 * @returns {string[]}
 */
function propertyNames(object) {
  const names = []
  for (const name in object) if (Object.hasOwn(object, name) || !(name in {})) names.push(name)
  return names
}

module.exports = { shallowEqual, propertyNames }
