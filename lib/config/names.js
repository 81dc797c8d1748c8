'use strict'

/**
 * The names of the properties that a caller has given an object, inherited ones too; without those that a program has
 * added to all objects.
 *
 * @param {any} object
 * @returns {string[]}
 */
function namesOf(object) {
  const names = []
  for (const name in object) if (Object.hasOwn(object, name) || !(name in {})) names.push(name)
  return names
}

module.exports = { namesOf }
