// @ts-check
'use strict'

// Warns if a client of `redis` 4 to 6 has selected a database before it was observed. The locks stay
// where they are, because moving them would separate this process from those of earlier releases.

const { warn } = require('../../diagnostics/warnings.js')

/**
 * Compares the database of an open client with that of its locks, once, in the background.
 *
 * @param {any} client
 * @param {() => number} lockDatabase
 */
function checkForMissedSelect(client, lockDatabase) {
  if (!client.isOpen) return
  // Old servers, proxies and ACLs refuse the command.
  const check = () => void compare(client, lockDatabase).catch(() => {})
  // Version 4.0 has no `isReady`, and queues the command.
  if (client.isReady === false) client.once('ready', check)
  else check()
}

/**
 * @param {any} client
 * @param {() => number} lockDatabase
 */
async function compare(client, lockDatabase) {
  const before = lockDatabase()
  const sender = (client.options?.legacyMode && client.v4) || client
  const match = / db=(\d+) /.exec(String(await sender.sendCommand(['CLIENT', 'INFO'])))
  const [selected, used] = [Number(match?.[1]), Number(lockDatabase())]
  // A change in the meantime comes from a `select()` that was observed.
  if (match === null || used !== Number(before) || selected === used) return
  warn(
    'DIST_LOCK_MISSED_SELECT',
    `the client has selected database ${selected}, but its locks are in database ${used}`,
    `A reconnect can move them, and locks in different databases do not exclude each other. Stop all processes, and set \`database: ${selected}\` in the client's options instead of calling select().`,
  )
}

module.exports = { checkForMissedSelect }
