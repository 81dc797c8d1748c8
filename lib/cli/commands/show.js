'use strict'

// `dist-lock show`: prints the holders and waiters of one lock.

const { CONNECTION_OPTIONS, connect } = require('../connection.js')
const { UsageError } = require('../errors.js')
const exitCodes = require('../exit-codes.js')
const { hintIfEmpty } = require('../hints.js')
const { Hosts } = require('../hosts.js')
const { jsonLines } = require('../json.js')
const { layOut } = require('../layout.js')
const { snapshotOne } = require('../snapshot.js')
const { lockProbe, longOutageMonitor } = require('../outage.js')
const { stdout } = require('../output.js')
const { style } = require('../style.js')
const {
  formatAge,
  formatName,
  formatOwner,
  formatProcess,
  formatRemaining,
  modeOf,
} = require('../table.js')

const summary = 'show the holders and waiters of one lock'

const help = `Usage: dist-lock show [options] RESOURCE

Shows the holders of the lock RESOURCE, and its waiters in queue order. PROCESS is the HOST:PID of
those that have an owner, if CLIENT LIST names their connections.

Examples:
  dist-lock show deploy:shop
  dist-lock show --json deploy:shop | jq -r '.held[].owner'

Options:
  --json                 print { name, held: […], pending: […], mode }, with the fields of ls

Exit codes:
  0    the lock has a holder or a waiter
  ${exitCodes.NO}    no holder or waiter was found
  ${exitCodes.REDIS}   Redis is unreachable or refused the request
`

/** @returns {Promise<number>} the exit code */
async function execute({ values, positionals }) {
  const [name, ...others] = positionals
  if (!name || others.length > 0) throw new UsageError('Expected the name of one resource')

  const manager = connect(values)
  const monitored = longOutageMonitor(manager, values, lockProbe(manager, name))
  const document = { name, ...(await monitored(snapshotOne(manager, name))) }
  await new Hosts(manager, { includesOwned: true }).addTo(document)
  const { held, pending } = document
  await stdout.writeLines(values.json ? jsonLines(document) : draw(document))
  hintIfEmpty(manager, document)
  return held.length + pending.length > 0 ? exitCodes.OK : exitCodes.NO
}

function* draw({ name, held, pending, mode }) {
  yield style(stdout).bold(formatName(name))
  yield ''
  if (held.length === 0) yield 'No holder was found.'
  else yield* holderTable(held)
  yield ''
  if (pending.length > 0) yield* waiterTable(pending)
  else if (mode === 'classic') yield 'Waiters are unknown in polling mode.'
  else yield 'No waiters.'
}

function holderTable(held) {
  const column = processColumn(held)
  const header = ['HELD BY', 'MODE', 'TOKEN', 'ENDS IN', ...column.header, 'AGE']
  return layOut(header, held, (lock) => [
    formatOwner(lock),
    modeOf(lock),
    String(lock.fencingToken ?? '–'),
    formatRemaining(lock),
    ...column.cellsOf(lock),
    formatAge(lock),
  ])
}

function waiterTable(pending) {
  const column = processColumn(pending)
  return layOut(['', 'WAITING', 'MODE', 'FOR', ...column.header], pending, (waiter) => [
    String(waiter.position),
    formatOwner(waiter),
    modeOf(waiter),
    formatAge(waiter),
    ...column.cellsOf(waiter),
  ])
}

/** The column of `host:pid`. It has no cells if it would only repeat the owners. */
function processColumn(entries) {
  const isNeeded = entries.some(
    (entry) => entry.host && formatProcess(entry) !== formatOwner(entry),
  )
  return isNeeded
    ? { header: ['PROCESS'], cellsOf: (entry) => [formatProcess(entry)] }
    : { header: [], cellsOf: () => [] }
}

module.exports = { summary, help, options: CONNECTION_OPTIONS, execute }
