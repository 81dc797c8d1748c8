'use strict'

const { toSource } = require('../../lib/config/source.js')

/**
 * Returns a client's database and user according to the server (`theirs`) and to dist-lock
 * (`ours`), and its connection id.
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
