'use strict'

// Timely loss detection in both polling modes. `contract.test.js` has revocations.

const assert = require('node:assert/strict')
const diagnostics = require('node:diagnostics_channel')
const { test } = require('node:test')
const { BACKENDS, open } = require('../support/backends.js')
const { aborted, block } = require('../support/holders.js')

for (const { name, start } of BACKENDS.filter(({ isPolling }) => isPolling)) {
  test(`on ${name}, a lock is lost for good when its lease ends without a reply`, async (t) => {
    const backend = await start(t)
    const { locks } = open(t, { ...backend, connectTimeout: 600_000 }, { commandTimeout: 600_000 })
    const lock = await locks.acquire('a', { ttl: 2000, autoExtend: true })
    const { signal } = lock
    // The key outlives the lease, so Redis would accept a renewal afterwards.
    await Promise.all(backend.servers.map((server) => server.command('PERSIST', lock.key)))

    await Promise.all(backend.servers.map((server) => server.pause()))
    block(2000)

    assert.deepEqual([lock.state, lock.remaining], ['lost', 0])
    assert.equal((await aborted(signal)).code, 'ERR_LOCK_LOST')
    for (const server of backend.servers) server.resume()
    assert.deepEqual([await lock.extend(60_000), lock.state], [false, 'lost'])
  })

  test(`on ${name}, a callback does not start with a lock that was lost after its grant`, async (t) => {
    const { locks } = open(t, await start(t))
    const maxHold = 1000
    let grants = 0
    const outlastFirstGrant = () => ++grants === 1 && block(maxHold + 50)
    diagnostics.subscribe('dist-lock:grant', outlastFirstGrant)
    t.after(() => diagnostics.unsubscribe('dist-lock:grant', outlastFirstGrant))

    const state = await locks.request('a', { maxHold }, (lock) => lock.state)

    assert.deepEqual(
      { state, wasAcquiredAgain: grants > 1 },
      { state: 'held', wasAcquiredAgain: true },
    )
  })
}
