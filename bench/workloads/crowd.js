'use strict'

const { OURS, ORIGINAL, PEERS, TURNS } = require('../contenders/index.js')
const { countGrants } = require('../grants.js')
const { withRacers } = require('../racer.js')
const { value, ratio } = require('../report/columns.js')
const { eachInTurn } = require('../rounds.js')
const { countCommands } = require('../server-cost.js')
const { WARM_UP } = require('../warm-up.js')

/** How many callers in one process want the lock: all but one of them wait. */
const SIZES = [2, 10, 100, 1000]

/** How long commands are counted, as a share of the measured time. */
const COUNTED = 0.4

/** One key that many callers in one process want over and over. */
module.exports = {
  name: 'crowd',
  title: 'One key, many callers of one process',
  legend: `Each caller acquires, releases at once and acquires again; medians of the rounds.
hand-offs/s: grants to another caller than the one before; where waiters poll, most go to the one
that has just released. p50, p99: of hand-offs, from just before release is called until the other
has the lock. commands: sent to the server per grant, in a run of their own. served: how many of
the callers had the lock at all. jumped: grants past somebody who had called acquire earlier.`,
  contenders: [OURS, ORIGINAL, TURNS, ...PEERS],
  sizes: SIZES,
  sizeTitle: (size) => `${size} callers`,
  full: { rounds: 5, seconds: 0.4 },
  quick: { rounds: 1, seconds: 0.3 },
  measureRound: (redis, plan) =>
    eachInTurn(plan, (contender, waiters) => measureOne(redis, contender, waiters, plan)),
  columns: [
    value('grants/s', 'rate', (number) => Math.round(number).toLocaleString('en')),
    value('hand-offs/s', 'handoffs', (number) => Math.round(number).toLocaleString('en')),
    ratio('handoffs'),
    value('p50 ms', 'p50', (number) => number.toPrecision(3)),
    value('p99 ms', 'p99', (number) => number.toPrecision(3)),
    value('commands', 'commands', (number) => number.toFixed(2)),
    value('served', 'served', percent),
    value('jumped', 'jumped', percent),
  ],
}

function measureOne(redis, contender, waiters, { seconds }) {
  return withRacers(redis, contender, 1, async ([racer]) => {
    const crowd = { resource: 'bench', waiters, warmUp: WARM_UP, seconds }
    const figures = await racer.ask('crowd', crowd)

    // The callers go on as before.
    const { commands, result: grants } = await countCommands(redis, () =>
      countGrants([racer], seconds * COUNTED),
    )
    return { ...figures, commands: grants > 0 ? commands / grants : undefined }
  })
}

/** Shows 0 % and 100 % only if that is exact. */
function percent(share) {
  if (share > 0 && share < 0.001) return `${(share * 100).toPrecision(1)} %`
  return `${Math.floor(share * 1000) / 10} %`
}
