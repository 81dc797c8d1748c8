'use strict'

/** Whether two objects have the same properties with the same values; one of them may not exist yet. */
function shallowEqual(before, now) {
  if (before === undefined) return false
  for (const name in now) if (!Object.is(now[name], before[name])) return false
  for (const name in before) if (!Object.is(now[name], before[name])) return false
  return true
}

/**
 * The names of the properties that a caller has given an object, inherited ones too; without those that a program has
 * added to all objects.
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
