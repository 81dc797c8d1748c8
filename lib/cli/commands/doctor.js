'use strict'

// `dist-lock doctor`: checks each server and prints the findings.

const { address } = require('../../config/address.js')
const { LockError } = require('../../errors.js')
const { sanitize, sanitizedJson } = require('../../format/sanitize.js')
const { number } = require('../arguments.js')
const { CONNECTION_OPTIONS, connect, serversOf } = require('../connection.js')
const { check } = require('../doctor/checks.js')
const { gather } = require('../doctor/facts.js')
const { Progress } = require('../doctor/progress.js')
const { UsageError, explain } = require('../errors.js')
const exitCodes = require('../exit-codes.js')
const { longOutageMonitor } = require('../outage.js')
const { stderr, stdout } = require('../output.js')
const { style } = require('../style.js')

const summary = 'check whether this Redis is safe for locks'

const help = `Usage: dist-lock doctor [options]

Connects as your application would, takes and releases a few test locks, and checks the server's
configuration. Suggests a fix for each problem. Only fencing token counters are left behind.
In a Cluster, it locks on every primary that --prefix allows, and measures the slowest one.
The test locks are named dist-lock:doctor:…; if the user may lock only some keys, set --prefix.

Examples:
  dist-lock doctor --url redis://redis.internal:6379
  dist-lock doctor --json | jq '.findings[] | select(.level == "problem")'

Options:
  --samples N            number of locks for the latency measurement (default: up to 200, for about
                         two seconds)
  --json                 print { url, healthy, findings: [{ name, level, message, advice }], … },
                         or an array of those for several servers

Exit codes:
  0    no problems, though there may be notes and warnings
  ${exitCodes.NO}    a problem was found, such as one of several servers being unreachable
  ${exitCodes.REDIS}   Redis is unreachable or refused the request
`

const options = { ...CONNECTION_OPTIONS, samples: { type: 'string' } }

const MAX_SAMPLES = 100_000

/** @returns {Promise<number>} the exit code */
async function execute({ values, positionals }) {
  if (positionals.length > 0) throw new UsageError('doctor takes no arguments, only options')
  const samples =
    values.samples === undefined ? undefined : number('samples', values.samples, 1, MAX_SAMPLES)
  const servers = serversOf(values)
  // Rejects an invalid combination of servers, as the other commands do.
  connect(values, {}, servers)
  const isSingleServer = servers.length === 1
  const showsProgress = samples && stderr.isTTY && !values.json
  const progress = showsProgress ? new Progress(samples * servers.length) : undefined
  const examinations = servers.map((server) =>
    examine(values, server, { samples, progress }, isSingleServer).catch((error) => {
      // With several servers, report the failure and check the others.
      if (isSingleServer || !(error instanceof LockError)) throw error
      return failure(values, server, error)
    }),
  )
  const all = await Promise.all(examinations).finally(() => progress?.clear())
  const document = all.length === 1 ? all[0] : all
  const reports = () => all.map(report).reduce((before, next) => [...before, '', ...next])
  stdout.writeLines(values.json ? [sanitizedJson(document, 2)] : reports())
  return all.every(({ healthy }) => healthy) ? exitCodes.OK : exitCodes.NO
}

/** Facts that hold for every Redlock node, whatever it would support as a single server. */
const REDLOCK_FACTS = {
  // The same reason as `locks.info()` gives for a quorum.
  mode: { mode: 'classic', reason: 'a quorum of independent servers has no shared queue' },
  isRedlockNode: true,
}

/** Checks one server. */
async function examine(values, server, sampling, isSingleServer) {
  const manager = connect(values, {}, [server])
  // Managers with equal settings share a connection, and the handoff test needs two.
  const other = isSingleServer ? connect(values, { commandTimeout: 4999 }, [server]) : undefined
  const monitored = longOutageMonitor(manager, values)
  const facts = {
    ...(await gather(manager, { ...sampling, other, monitored })),
    ...(!isSingleServer && REDLOCK_FACTS),
  }
  const { latency, handoff, clock, mode } = facts
  const findings = check(facts)
  const healthy = findings.every(({ level }) => level !== 'problem')
  const url = address(manager.source.settings())
  return { url, healthy, findings, mode, latency, handoff, clock }
}

/** The report for a server on which no lock could be acquired. */
function failure(values, server, error) {
  const { text: message } = explain(error)
  const url = address(connect(values, {}, [server]).source.settings())
  return { url, healthy: false, findings: [{ name: 'server', level: 'problem', message }] }
}

/** @returns {string[]} the human-readable report */
function report({ url, findings, healthy }) {
  const { bold, dim, green, red, yellow } = style(stdout)
  const marks = { ok: green('✓'), note: dim('·'), warning: yellow('!'), problem: red('✗') }
  const width = Math.max(...findings.map(({ name }) => name.length))

  const lines = findings.flatMap(({ name, level, message, advice }) => [
    `${marks[level]} ${name.padEnd(width)}  ${sanitize(message)}`,
    ...(advice ? [dim(`  ${' '.repeat(width)}  → ${sanitize(advice)}`)] : []),
  ])
  const count = (wanted) => findings.filter(({ level }) => level === wanted).length
  const [problems, warnings] = [count('problem'), count('warning')]
  const plural = (number, word) => `${number} ${word}${number === 1 ? '' : 's'}`
  const verdict = `${plural(problems, 'problem')}, ${plural(warnings, 'warning')}`
  const last = healthy ? (warnings ? yellow(verdict) : green('No problems found.')) : red(verdict)
  return [bold(sanitize(url)), '', ...lines, '', last]
}

module.exports = { summary, help, options, takesName: false, execute }
