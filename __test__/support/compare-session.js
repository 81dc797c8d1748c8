'use strict'

const { toSource } = require('../../lib/config/source.js')

/**
 * The database and the user of a client, as the server has them, and as we do; and the number of its connection.
 *
 * @param {any} client   connected
 * @param {import('./clients.js').ClientKind} kind
 */
async function compareSession(client, kind) {
  const info = String(await kind.command(client, 'CLIENT', 'INFO'))
  const [, id, db, user] = /id=(\d+) .* db=(\d+) .* user=(\S+) /.exec(info)
  const { credentials, ...settings } = toSource(client).settings()
  const { username = 'default' } = credentials ? await credentials() : settings
  return {
    theirs: { db: Number(db), user },
    ours: { db: settings.db, user: username },
    id,
  }
}

module.exports = { compareSession }
