'use strict'

// A `select()` that precedes `distLock()` on a client of `redis` 4 to 6.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { setImmediate: turn } = require('node:timers/promises')
const { clientKinds } = require('../support/clients.js')
const { managerFor } = require('../support/manager.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis({ users: { limited: 'on >secret ~* &* +@all -client|info' } })
const kinds = clientKinds.filter((kind) => kind.has('lazy'))
const variants = [...kinds.map((kind) => [kind, {}]), [kinds[0], { legacyMode: true }]]

for (const [kind, variant] of variants) {
  const title = kind.name + (variant.legacyMode ? ' in legacyMode' : '')

  /** Creates a manager on a connecting client. Returns the warnings, and the client's errors. */
  async function start(t, { settings, before, after }) {
    const reports = []
    const report = (error) => reports.push(error)
    process.on('warning', report)
    t.after(() => process.off('warning', report))
    const client = kind.open(t, { url: redis.url, ...variant, ...settings }).on('error', report)
    const api = variant.legacyMode ? client.v4 : client
    const connected = client.connect()
    await before?.(api, connected)
    const locks = managerFor(t, client)
    after?.(api)
    await connected
    await api.ping()
    await turn()
    return { locks, reports }
  }

  test(`${title}: a missed select() causes one warning, and moves no lock`, async (t) => {
    const { locks, reports } = await start(t, { before: (api) => void api.select(2) })

    assert.deepEqual(
      reports.map(({ code }) => code),
      ['DIST_LOCK_MISSED_SELECT'],
    )
    assert.match(reports[0].message, /database 2.*database 0/)
    assert.equal(await locks.request('a', () => redis.command('EXISTS', 'lock:a')), 1)
  })

  const SILENT = {
    'the database option': { settings: { db: 2 } },
    'a later select()': { before: (_, connected) => connected, after: (api) => api.select(2) },
    'a refused CLIENT INFO': { settings: { username: 'limited', password: 'secret' } },
  }
  for (const [what, steps] of Object.entries(SILENT)) {
    test(`${title}: ${what} causes no warning or error`, async (t) => {
      assert.deepEqual((await start(t, steps)).reports, [])
    })
  }
}
