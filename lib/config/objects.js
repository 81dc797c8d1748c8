'use strict'

/** Whether two objects have the same properties with the same values; one of them may not exist yet. */
function isSame(before, now) {
  if (before === undefined) return false
  for (const name in now) if (!Object.is(now[name], before[name])) return false
  for (const name in before) if (!Object.is(now[name], before[name])) return false
  return true
}

module.exports = { isSame }
