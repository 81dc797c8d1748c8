'use strict'

/** Strips the properties that the earlier outcome `then` lacks, because new properties are compatible. */
function asBefore(now, then) {
  if (!isObject(now) || !isObject(then)) return now
  if (Array.isArray(now)) return now.map((item, index) => asBefore(item, then[index]))
  const known = Object.entries(now).filter(([name]) => name in then)
  return Object.fromEntries(known.map(([name, value]) => [name, asBefore(value, then[name])]))
}

function isObject(value) {
  return typeof value === 'object' && value !== null
}

module.exports = { asBefore }
