'use strict'

// How long a lock has been held, in `ls`, `show`, `watch` and `query()`.
//
// Known limits:
// - After the server's clock has gone back, tokens are ahead of it, so ages are missing or too low.
// - A lock has no age while its Cluster slot is migrating.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { cli } = require('../support/cli.js')
const { managerFor } = require('../support/manager.js')
const { eventually } = require('../support/outcome.js')
const { startRedis } = require('../support/redis.js')

const HOUR = 3_600_000

/** Writes a lock whose token is `age` milliseconds behind the server's clock. */
async function holdFor(redis, name, age) {
  const [seconds] = await redis.command('TIME')
  const token = (seconds * 1000 - age) * 1000
  await redis.command('HSET', `lock:${name}`, 'id', 'x', 'owner', 'ada', 'fence', String(token))
}

test('ls, show and watch end each holder with its age', async (t) => {
  const redis = await startRedis(t)
  await holdFor(redis, 'a', 2.5 * HOUR)

  for (const command of [['ls'], ['show', 'a'], ['watch', '--count', '1']]) {
    const { stdout } = await cli(t, [...command, '--url', redis.url])
    const json = JSON.parse((await cli(t, [...command, '--json', '--url', redis.url])).stdout)

    assert.match(stdout, /ada.* 2 h 30 m$/m)
    const { age } = json.held?.[0] ?? json
    assert.ok(age >= 2.5 * HOUR && age < 2.6 * HOUR, `${command[0]}: ${age}`)
  }
})

test('there is no age without a token, or if the token is ahead of the clock', async (t) => {
  const redis = await startRedis(t)
  await redis.command('HSET', 'lock:a', 'id', 'x', 'owner', 'version 2')
  await holdFor(redis, 'b', -HOUR)

  const { stdout } = await cli(t, ['ls', '--url', redis.url])
  const { held } = JSON.parse((await cli(t, ['ls', '--json', '--url', redis.url])).stdout)

  assert.equal(stdout.match(/ –$/gm).length, 2)
  assert.deepEqual(
    held.map((lock) => 'age' in lock),
    [false, false],
  )
})

for (const backend of ['Redis', 'memory']) {
  test(`each permit has its own age, which an extension does not reset: ${backend}`, async (t) => {
    const locks = managerFor(t, backend === 'Redis' ? (await startRedis(t)).url : 'memory:age')
    const ages = async () => (await locks.query({ name: 'a' })).held.map(({ age }) => age)
    const first = await locks.acquire('a', { permits: 2 })
    await eventually(async () => (await ages())[0] >= 50, 'the first permit is 50 ms old')

    await first.extend(60_000)
    await locks.acquire('a', { permits: 2 })

    const [older, newer] = await ages()
    assert.ok(newer >= 0 && older >= newer + 50, `${older} and ${newer}`)
  })
}
