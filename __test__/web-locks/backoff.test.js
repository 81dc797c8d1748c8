'use strict'

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { CampaignBackoff } = require('../../lib/web-locks/backoff.js')

const LIMITS = [100, 200, 400, 800, 1600, 3200, 5000, 5000]

for (const [random, share] of [
  [0, 0.5],
  [1, 1],
]) {
  test(`with a jitter of ${random}, the delay between campaigns doubles up to ${5000 * share} ms`, (t) => {
    t.mock.method(Math, 'random', () => random)
    const backoff = new CampaignBackoff()

    const delays = LIMITS.map(() => backoff.next(0))

    assert.deepEqual(
      delays,
      LIMITS.map((limit) => limit * share),
    )
  })
}

test('only a term of more than five seconds resets the backoff', (t) => {
  t.mock.method(Math, 'random', () => 1)
  const backoff = new CampaignBackoff()

  const delays = [0, 0, 5000, 5001, 0].map((duration) => backoff.next(duration))

  assert.deepEqual(delays, [100, 200, 400, 100, 200])
})
