'use strict'

// `dist-lock ls`: lists the locks that match a pattern.

const { CONNECTION_OPTIONS, connect } = require('../connection.js')
const { UsageError } = require('../errors.js')
const exitCodes = require('../exit-codes.js')
const { hintIfEmpty } = require('../hints.js')
const { Hosts } = require('../hosts.js')
const { jsonLines } = require('../json.js')
const { snapshot: takeSnapshot } = require('../snapshot.js')
const { longOutageMonitor, scanProbe } = require('../outage.js')
const { stdout } = require('../output.js')
const { style } = require('../style.js')
const { lockTable } = require('../table.js')

const summary = 'list the locks that have holders or waiters'

const help = `Usage: dist-lock ls [options] [PATTERN]

Lists each lock with its holders, remaining time, number of waiters and age: how long it has been
held. In PATTERN, * matches any characters and ? matches one; quote it so that the shell does not
expand it. Scans the whole database incrementally. A holder without an owner is shown as HOST:PID,
if CLIENT LIST names its connection. In the table, – marks a value that is absent or unknown.

Examples:
  dist-lock ls
  dist-lock ls 'deploy:*'
  # Locks without an expiry
  dist-lock ls --json | jq -r '.held[] | select(has("remaining") | not) | .name'

Options:
  --json                 print { held: [{ name, mode, owner, fencingToken, remaining, age, … }],
                         pending: [{ name, mode, owner, position, age, … }], mode }
                         Times are in milliseconds. remaining is absent if the lock has no expiry,
                         and null if unknown. mode is classic in polling mode, where waiters are unknown.
                         A holder's age, and an entry's host and pid, are absent if unknown.

Exit codes:
  0    success, even if there are no locks
  ${exitCodes.REDIS}   Redis is unreachable or refused the request
`

/** @returns {Promise<number>} the exit code */
async function execute({ values, positionals }) {
  if (positionals.length > 1)
    throw new UsageError('Expected one pattern; quote it: dist-lock ls "a*"')
  const manager = connect(values)
  const monitored = longOutageMonitor(manager, values, scanProbe(manager))
  const snapshot = await monitored(takeSnapshot(manager, positionals[0]))
  await new Hosts(manager, { includesOwned: values.json }).addTo(snapshot)
  await stdout.writeLines(values.json ? jsonLines(snapshot) : draw(snapshot))
  hintIfEmpty(manager, snapshot)
  return exitCodes.OK
}

function* draw(snapshot) {
  const { lines } = lockTable(snapshot)
  yield style(stdout).bold(lines.next().value)
  yield* lines
}

module.exports = { summary, help, options: CONNECTION_OPTIONS, execute }
