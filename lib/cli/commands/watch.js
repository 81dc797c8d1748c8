'use strict'

// `dist-lock watch`: polls the locks, and shows a live table or a log of changes.

const { setTimeout: sleep } = require('node:timers/promises')
const { describeValue } = require('../../format/redact.js')
const { address } = require('../../config/address.js')
const { MAX_TIMER_DELAY } = require('../../config/options.js')
const { sanitize, sanitizedJson } = require('../../format/sanitize.js')
const { diffSnapshots } = require('../diff.js')
const { CONNECTION_OPTIONS, connect } = require('../connection.js')
const { duration, formatDuration } = require('../duration.js')
const { UsageError } = require('../errors.js')
const exitCodes = require('../exit-codes.js')
const { Hosts } = require('../hosts.js')
const { snapshot: takeSnapshot } = require('../snapshot.js')
const { longOutageMonitor, outageMonitor, scanProbe } = require('../outage.js')
const { stderr, stdout } = require('../output.js')
const { Screen } = require('../screen.js')
const { onSignal } = require('../signals.js')
const { formatName, formatOwner } = require('../table.js')

const summary = 'watch locks being acquired and released'

const help = `Usage: dist-lock watch [options] [PATTERN]

On a terminal, shows the table of ls and refreshes it. When piped, or with --json, prints a line for
each change between two scans. A lock that is acquired and released between scans is missed.
If Redis stops replying, the table is marked as stale; otherwise the outage is reported on stderr
(with --json, as the events stale and resumed).

Examples:
  dist-lock watch 'deploy:*'
  dist-lock watch --json | jq -c 'select(.event == "waiting" and .waiting > 10)'

Options:
  --interval DURATION    time between scans (default 1s); longer if scans are slow
  --count N              number of scans (default: until interrupted)
  --json                 print one { at, event, name, … } per line, where event is
                         held     a new holder: owner, mode, fencingToken, remaining, age
                         freed    a holder is gone: owner, fencingToken
                         waiting  the number of waiters changed: waiting
                         A holder also has host and pid, if they are known.

Exit codes:
  0    ended by Ctrl-C or --count
  ${exitCodes.REDIS}   Redis is unreachable or refused the request
`

const options = { ...CONNECTION_OPTIONS, interval: { type: 'string' }, count: { type: 'string' } }

/** A reply that takes this many milliseconds longer than a usual poll marks the last snapshot as stale. */
const STALE_AFTER = 2000

/** @returns {Promise<number>} the exit code */
async function execute({ values, positionals }) {
  if (positionals.length > 1)
    throw new UsageError('Expected one pattern; quote it: dist-lock watch "a*"')
  const limits = { min: 10, max: MAX_TIMER_DELAY }
  const interval = duration('interval', values.interval ?? '1s', limits)
  // Not parsed as an integer, because `Infinity` means polling until interrupted.
  const count = Number(values.count ?? Infinity)
  if (!(count >= 1)) {
    throw new UsageError(
      `Expected --count to be a number of 1 or more; got ${describeValue(values.count)}`,
    )
  }
  const manager = connect(values)
  const hosts = new Hosts(manager, { includesOwned: values.json })
  const where = sanitize(address(manager.source.settings()))
  const title = `${where}, every ${formatDuration(interval)}`
  const isScreen = stdout.isTTY && !values.json && process.env.TERM !== 'dumb'
  const view = isScreen ? new Screen(title) : new Log(values.json)

  const probe = scanProbe(manager)
  const onOutage = () => view.markStale()
  const watch = async () => {
    let before = 0
    let usual = 0
    for (let polls = 1; ; polls++) {
      const began = performance.now()
      const delay = Math.min(2 * before, STALE_AFTER)
      // A poll retries for the whole connect timeout before it fails.
      const monitored =
        polls === 1
          ? longOutageMonitor(manager, values, probe, onOutage)
          : outageMonitor({ probe, timeout: usual + STALE_AFTER, delay, onOutage })
      const snapshot = await monitored(takeSnapshot(manager, positionals[0]))
      const took = performance.now() - began
      await hosts.addTo(snapshot)
      await view.show(snapshot)
      if (polls >= count) return
      // If polls are slow, idle for as long as they take, to limit the load on Redis. A single slow
      // poll indicates an outage instead, and does not count.
      usual = Math.min(took, before)
      await sleep(Math.max(interval, usual))
      before = took
    }
  }
  let restore
  const ended = new Promise((resolve) => (restore = onSignal(resolve)))
  try {
    const signal = await Promise.race([watch(), ended])
    if (signal && !isScreen) stdout.end(signal)
  } finally {
    restore()
    if (isScreen) view.close()
  }
  return exitCodes.OK
}

/** Prints the changes since the previous snapshot. */
class Log {
  #isJson
  #isStale = false
  #before = { held: [], pending: [] }

  constructor(isJson) {
    this.#isJson = isJson
  }

  /** Reports that Redis is not replying, so that no output is not mistaken for no changes. */
  markStale() {
    this.#isStale = true
    this.#report('stale', 'no reply from Redis; changes are not being shown')
  }

  /** Writes to stderr, because stdout carries only lock changes. */
  #report(event, message) {
    const at = new Date().toISOString()
    stderr.write(
      `${this.#isJson ? sanitizedJson({ at, event, message }) : `dist-lock: ${message}`}\n`,
    )
  }

  async show(snapshot) {
    if (this.#isStale) this.#report('resumed', 'Redis is replying again')
    this.#isStale = false
    const changes = diffSnapshots(this.#before, snapshot)
    this.#before = snapshot
    await stdout.writeLines(this.#lines(changes))
  }

  *#lines(changes) {
    const at = new Date().toISOString()
    for (const change of changes) {
      yield this.#isJson ? sanitizedJson({ at, ...change }) : `${at}  ${formatChange(change)}`
    }
  }
}

function formatChange({ event, name, fencingToken, waiting, age, ...holder }) {
  const heldFor = age === undefined ? '' : `, for ${formatDuration(age)}`
  const what =
    event === 'waiting'
      ? `${waiting} waiting`
      : `by ${formatOwner(holder)}, token ${fencingToken ?? '–'}${heldFor}`
  return `${event.padEnd(7)}  ${formatName(name)}  ${what}`
}

module.exports = { summary, help, options, execute }
