'use strict'

const assert = require('node:assert/strict')
const { after, before, test } = require('node:test')
const { startRedis } = require('../support/redis.js')
const { asBefore } = require('./as-before.js')
const { startProcess } = require('./process.js')
const { ALL_RELEASES, RELEASES, TODAY } = require('./versions.js')

let servers
const starting = Promise.all([1, 2, 3].map(() => startRedis({ after })))
before(async () => (servers = await starting))

for (const release of RELEASES) {
  const history = ALL_RELEASES.slice(0, ALL_RELEASES.indexOf(release) + 1).map(({ name }) => name)

  for (const where of ['memory:', 'Redis']) {
    test(`every call has the same outcome as in ${release.name}, on ${where}`, async (t) => {
      const outcomes = []
      for (const version of [release, TODAY]) {
        await Promise.all(servers.map((server) => server.command('FLUSHALL')))
        const urls = servers.map(({ url }) => url)
        const { run } = startProcess(t, version, urls[0])
        const source = where === 'Redis' ? urls[0] : where
        outcomes.push(await run(makeCalls, require.resolve('./calls.js'), source, urls, history))
      }

      const [then, now] = outcomes
      assert.ok(Object.keys(then).length > 50)
      assert.deepEqual(asBefore(now, then), then)
    })
  }
}

function makeCalls(here, file, ...args) {
  return here.require(file).makeCalls(here, ...args)
}
