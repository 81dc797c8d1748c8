'use strict'

// `dist-lock run`: runs a command while holding a lock.
//
// The lock is not released before the command has exited. If the lock is lost, the command is
// stopped.

const os = require('node:os')
const { setTimeout: sleep } = require('node:timers/promises')
const engine = require('../../binding/engine.js')
const { LockError } = require('../../errors.js')
const { describeName } = require('../../format/redact.js')
const { Lock } = require('../../operations/lock.js')
const { MAX_TIMER_DELAY } = require('../../config/options.js')
const { sanitize, sanitizedJson } = require('../../format/sanitize.js')
const { number } = require('../arguments.js')
const { Child } = require('../child.js')
const {
  CONNECTION_OPTIONS,
  connect,
  slowServerGrace,
  waitForRemainingNodes,
} = require('../connection.js')
const { duration, formatDuration } = require('../duration.js')
const { UsageError, explain, isServerUnavailable } = require('../errors.js')
const exitCodes = require('../exit-codes.js')
const { describeHolder, readHolder } = require('../holder.js')
const { diagnoseOutage, lockProbe, longOutageMonitor } = require('../outage.js')
const { explainSpawnError, formatCommand } = require('../spawn-error.js')
const { stderr } = require('../output.js')
const { exitCodeOf, onSignal } = require('../signals.js')

const summary = 'run a command while holding a lock'

const help = `Usage: dist-lock run [options] RESOURCE -- COMMAND [ARGUMENT…]

Waits for the lock RESOURCE, runs COMMAND while holding it, and exits with COMMAND's exit code. The
lock is renewed until COMMAND exits or, after a signal, until its descendants have exited too. If
this machine crashes, the lock expires after --ttl.

Examples:
  # In the crontab of every host, below DIST_LOCK_URL=redis://…: one runs it, the others exit silently
  dist-lock run --wait 0 --min-hold 5m --max-hold 6h nightly-backup -- /usr/local/bin/backup

  # One deployment at a time, in arrival order, for at most half an hour each
  dist-lock run --wait 10m --max-hold 30m deploy:shop -- ./deploy.sh production

  # At most four at a time across all hosts
  dist-lock run --permits 4 encoding -- ffmpeg -i in.mov out.mp4

  # Pass the fencing token to the database
  dist-lock run report -- sh -c 'psql -v token="$DIST_LOCK_TOKEN" -f report.sql'

Options:
  --wait DURATION        how long to wait for a busy lock: 0, 30s, 5m, forever (default)
  --ttl DURATION         when the lock expires if renewal stops (default 30s)
  --min-hold DURATION    keep the lock this long, even if COMMAND exits sooner (default 0)
  --max-hold DURATION    stop COMMAND after this time (default forever)
  --kill-after DURATION  delay between SIGTERM and SIGKILL when stopping COMMAND (default 10s)
  --shared               take a shared (read) lock
  --permits N            take one of N semaphore permits; all users must pass the same N
  --min-replicas N       replicas that must acknowledge the lock before COMMAND runs (default 0)
  --owner TEXT           label for the holder (default: host name and process id)
  --conflict-exit-code N exit code if the lock is busy (default ${exitCodes.TAKEN})
  --verbose              log lock events to stderr
  --json                 log them as JSON lines, where event is waiting, acquired, started, ended,
                         released, taken (busy), kept (--min-hold), overdue (--max-hold), lost,
                         failed (COMMAND cannot start), not-released, unguarded (memory:),
                         unavailable (Redis), survivors (pids), not-utf8 (an argument) or error

Environment of COMMAND:
  DIST_LOCK_TOKEN        the fencing token, larger than that of every earlier holder; empty if none
  DIST_LOCK_RESOURCE, DIST_LOCK_KEY, DIST_LOCK_OWNER

SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2 and SIGALRM are forwarded to COMMAND and its
descendants. After that, or if a signal kills COMMAND, the lock is held until all have exited. Those
that outlive COMMAND by three seconds are listed on stderr. On a terminal, SIGINT and SIGQUIT are
left to the keyboard, so stop dist-lock from another process with SIGTERM.

After --max-hold, or when the lock is lost, COMMAND receives SIGTERM, and SIGKILL after --kill-after.
The lock is lost if it is revoked, or if Redis is unavailable for about two thirds of --ttl. If
dist-lock itself dies, a watchdog stops COMMAND likewise, within a third of --ttl. It needs /bin/sh.

Exit codes: that of COMMAND, 128 + n if signal n ended it, or
  ${exitCodes.TAKEN}   the lock was busy, so COMMAND did not run; silent with --wait 0
  ${exitCodes.LOST}   the lock was or may have been lost while COMMAND ran, or --max-hold elapsed
  ${exitCodes.REDIS}   Redis is unreachable or refused the request, so COMMAND did not run
  ${exitCodes.USAGE}   invalid arguments
  ${exitCodes.CANNOT_RUN}  COMMAND is not executable
  ${exitCodes.NOT_FOUND}  COMMAND was not found
`

const options = {
  ...CONNECTION_OPTIONS,
  wait: { type: 'string' },
  ttl: { type: 'string' },
  'min-hold': { type: 'string' },
  'max-hold': { type: 'string' },
  'kill-after': { type: 'string' },
  shared: { type: 'boolean' },
  permits: { type: 'string' },
  'min-replicas': { type: 'string' },
  owner: { type: 'string' },
  'conflict-exit-code': { type: 'string' },
  verbose: { type: 'boolean' },
}

const takesCommand = true

/** Signals that request termination. Others may only request a reload, long before the exit. */
const TERMINATION_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGQUIT']

/** @returns {Promise<number | NodeJS.Signals>} the exit code, or the signal that ended the command or the wait */
async function execute({ values, positionals, command }) {
  const [resource, ...others] = positionals
  if (!resource) {
    throw new UsageError('Expected the name of a resource: dist-lock run RESOURCE -- COMMAND…')
  }
  if (!command?.[0]) {
    throw new UsageError('Expected a command after --: dist-lock run RESOURCE -- COMMAND…')
  }
  if (others.length > 0) {
    const advice = positionals.some((word) => word.includes('://')) ? '; pass a URL with --url' : ''
    const names = positionals.map((name) => describeName(name).replaceAll('`', '')).join(' and ')
    throw new UsageError(`Expected one resource before --; got ${names}${advice}`)
  }
  const request = readRequest(values)
  const report = createReporter(values, resource)
  const manager = connect(values, { minReplicas: request.minReplicas })
  const { locks, source } = manager
  const monitored = longOutageMonitor(manager, values, lockProbe(manager, resource), (message) =>
    report('unavailable', { message }, message, 'warning'),
  )
  // An explicit `--url memory:` is deliberate, but a variable may be left over from an experiment.
  if (!values.url && source.settings().memory !== undefined) {
    const text =
      'this lock does not exclude other processes: the URL in the environment is memory:, which is local to this process'
    report('unguarded', {}, text, 'warning')
  }

  let child
  let firstSignal
  const interrupt = new AbortController()
  const restore = onSignal((signal) => {
    firstSignal ??= signal
    child?.forward(signal)
    if (!child || TERMINATION_SIGNALS.includes(signal)) interrupt.abort()
  })
  try {
    const lock = await monitored(wait(manager, resource, request, interrupt.signal, report))
    if (interrupt.signal.aborted) {
      if (lock) await Promise.race([lock.release(), slowServerGrace()])
      return firstSignal
    }
    if (!lock) {
      const isTryOnce = request.timeout === 0
      const text = isTryOnce ? 'busy' : `still busy after ${formatDuration(request.timeout)}`
      report('taken', {}, text, isTryOnce ? 'detail' : 'warning')
      await waitForRemainingNodes(source)
      return firstSignal ?? request.conflictExitCode
    }
    const next = `running ${formatCommand(command[0])}`
    report(
      'acquired',
      grantDetails(lock),
      `acquired after ${formatDuration(lock.acquireDelay)}; ${next}`,
    )
    reportAlteredArguments(command, report)
    // Renewal leaves about two thirds of the TTL when this process dies.
    const orphanKillAfter = Math.min(request.killAfter, request.ttl / 3)
    child = new Child(command, { ...process.env, ...environment(lock) }, orphanKillAfter)
    const diagnose = () => diagnoseOutage(values, resource)
    const finish = (left) =>
      monitored(releaseOrKeep(lock, left, request, report, interrupt.signal, diagnose))
    return await hold(lock, child, command, request, report, finish)
  } finally {
    restore()
    // Stop renewal now: the exit waits for stderr to be flushed, which may never happen.
    locks.close().catch(() => {})
  }
}

/** A generous upper bound for --permits and --min-replicas. */
const MAX_COUNT = 999_999

function readRequest(values) {
  const conflictExitCode = values['conflict-exit-code'] ?? String(exitCodes.TAKEN)
  const limits = { min: 100, max: MAX_TIMER_DELAY }
  return {
    timeout: duration('wait', values.wait ?? 'forever', { forever: true }),
    ttl: duration('ttl', values.ttl ?? '30s', { min: 100 }),
    minHold: duration('min-hold', values['min-hold'] ?? '0'),
    maxHold: duration('max-hold', values['max-hold'] ?? 'forever', { forever: true, ...limits }),
    killAfter: duration('kill-after', values['kill-after'] ?? '10s', { max: MAX_TIMER_DELAY }),
    modeOptions: lockModeOptions(values),
    owner: values.owner ?? `${os.hostname()}:${process.pid}`,
    minReplicas: number('min-replicas', values['min-replicas'] ?? '0', 0, MAX_COUNT),
    conflictExitCode: number('conflict-exit-code', conflictExitCode, 0, 255),
  }
}

/** The `acquire` options that select the lock mode. */
function lockModeOptions({ shared, permits }) {
  if (shared && permits !== undefined) {
    throw new UsageError('Expected --shared or --permits, not both')
  }
  if (shared) return { mode: 'shared' }
  return permits === undefined ? {} : { permits: number('permits', permits, 1, MAX_COUNT) }
}

/** Returns the lock, `false` if it is busy, or `undefined` if a signal arrived first. */
async function wait(manager, resource, request, signal, report) {
  const { locks } = manager
  const { timeout, ttl, owner, modeOptions } = request
  const waiting = new AbortController()
  try {
    // Connect first, so that connecting does not count against --wait.
    const connected = readHolder(manager, resource).catch((error) => {
      if (!error.redisCode || isServerUnavailable(error)) throw error
    })
    await Promise.race([connected, aborted(signal)])
    if (timeout > 0) reportHolder(manager, resource, waiting.signal, report)
    const options = { timeout, ttl, owner, signal, autoExtend: true, ...modeOptions }
    return await locks.acquire(resource, options)
  } catch (error) {
    // Otherwise the exit would leave behind our queue entry, or a lock that the replicas have not
    // acknowledged.
    await Promise.race([locks.close({ release: true }).catch(() => {}), slowServerGrace()])
    if (!signal.aborted) throw error
  } finally {
    waiting.abort()
  }
}

/** Reports the holder, unless the wait ends first. */
async function reportHolder(manager, resource, waiting, report) {
  const holder = await describeHolder(manager, resource, waiting).catch(() => {})
  if (holder) report('waiting', { owner: holder.owner }, `waiting for ${holder.text}`, 'warning')
}

/**
 * Node decodes arguments as UTF-8, and replaces other bytes with U+FFFD. The warning gives only a
 * position, because an argument may be a secret.
 *
 * @param {string[]} command
 * @param {ReturnType<typeof createReporter>} report
 */
function reportAlteredArguments(command, report) {
  const index = command.findIndex((word) => word.includes('\ufffd'))
  if (index < 0) return
  const which = index === 0 ? 'the name' : `argument ${index}`
  const message = `${which} of the command contains U+FFFD, which replaces bytes that are not UTF-8; put such bytes in a script instead`
  report('not-utf8', { index, message }, message, 'warning')
}

function aborted(signal) {
  return new Promise((resolve) => {
    if (signal.aborted) resolve()
    else signal.addEventListener('abort', resolve, { once: true })
  })
}

/** Holds the lock until the command has exited, and then calls `finish` to release or keep it. */
async function hold(lock, child, command, request, report, finish) {
  const began = performance.now()
  const { minHold, maxHold, killAfter } = request
  let stopped
  const stop = (event, why) => {
    stopped = event
    const exception = child.stop(killAfter) ? '' : ', except for processes of other users'
    report(event, {}, `${why}; stopping the command${exception}`, 'warning')
  }
  // Reading `lock.signal` can abort it, so the check and the listener must share one read.
  const lossSignal = lock.signal
  const lost = () => stop('lost', lossSignal.reason.message)
  if (lossSignal.aborted) lost()
  else lossSignal.addEventListener('abort', lost)
  // The lock's own `maxHold` is not used: the next waiter would get the lock while the command is
  // still shutting down.
  const overdue = () => {
    if (!stopped) stop('overdue', `reached --max-hold (${formatDuration(maxHold)})`)
  }
  const limit = maxHold < Infinity && setTimeout(overdue, maxHold)
  child.onSurvivors = (pids) => {
    const text = `the command has exited; waiting for its remaining processes: ${pids.join(' ')}`
    report('survivors', { pids }, text, 'warning')
  }

  let end
  try {
    if (child.pid) report('started', { pid: child.pid })
    end = await child.ended
    const exitCode = exitCodeOf(end)
    report('ended', { exitCode }, `the command exited with ${exitCode}`)
  } catch (error) {
    const { exitCode, why } = explainSpawnError(command[0], error)
    end = exitCode
    const text = `${formatCommand(command[0])}: ${why}`
    report('failed', { exitCode, message: why }, text, 'warning')
  }
  clearTimeout(limit)
  // A new read checks the lease, which may have ended while this process was paused.
  lock.signal.removeEventListener('abort', lost)
  if (stopped === 'lost') return exitCodes.LOST
  // A command that failed to start skips --min-hold, so that another host can still do the job.
  const left = child.pid ? Math.ceil(began + minHold - performance.now()) : 0
  const wasLost = await finish(left)
  return stopped || wasLost ? exitCodes.LOST : end
}

/**
 * Releases the lock, or leaves it to expire after `left` more milliseconds for --min-hold. Returns
 * whether the lock may have been lost before the command exited. A Redis failure does not fail the
 * command, because the TTL frees the lock.
 */
async function releaseOrKeep(lock, left, { ttl }, report, signal, diagnose) {
  const ended = performance.now()
  // A shorter extension could expire before its reply arrives.
  const isKept = left > 1000
  // A renewal sent while the extension is in flight would reset the expiry to the full TTL.
  if (isKept && left < ttl) engine.native.stopRenewal(Lock.locationOf(lock).locker.number, lock.id)
  const validity = Math.min(lock.remaining, isKept ? left : Infinity)
  const finished = new AbortController()
  const bounded = (reply) =>
    Promise.race([
      reply,
      timeoutAfterSignal(signal),
      timeoutAfterExpiry(ttl, diagnose, finished.signal),
    ])
  try {
    let isHeld = await bounded(left > 0 ? lock.extend(isKept ? left : ttl) : lock.release())
    // Only this first reply shows whether the lock was held throughout the command, and only if it
    // arrives before the lease could have expired.
    const mayHaveExpired = validity > 0 && performance.now() - ended >= validity
    if (!isHeld && !mayHaveExpired) {
      report('lost', {}, 'the lock was lost, possibly before the command exited', 'warning')
      return true
    }
    if (isHeld && isKept) {
      await Promise.race([confirmExtension(lock, ended + left), timeoutAfterSignal(signal)])
    }
    if (isHeld && left > 0 && !isKept) {
      await sleep(Math.max(0, ended + left - performance.now()))
      isHeld = await bounded(lock.release())
    }
    const message = 'the lock was no longer held at release; it is unknown when it was lost'
    if (!isHeld) report('not-released', { message }, message, 'warning')
    else if (isKept) report('kept', { remaining: left }, `kept for ${formatDuration(left)}`)
    else report('released', {}, 'released')
  } catch (error) {
    const { text } = explain(error)
    const what = isKept
      ? 'could not extend the lock for --min-hold, so it may expire'
      : 'could not confirm the release; the lock expires'
    const message = `${what} within ${formatDuration(ttl)}: ${text}`
    report('not-released', { code: error.code, message: text }, message, 'warning')
  } finally {
    finished.abort()
  }
  return false
}

/**
 * Waits until the lease is known to last until about `end`. An earlier renewal may reach Redis
 * after the extension and shorten the lease. The core then repeats the extension, but only while
 * this process is alive.
 */
async function confirmExtension(lock, end) {
  while (lock.remaining < 0.95 * (end - performance.now())) {
    if (lock.remaining === 0)
      throw new LockError('Redis did not confirm the extension', { code: 'ERR_LOCK_UNKNOWN' })
    await sleep(10)
  }
}

/** Rejects one second after a termination signal, which bounds the wait for a reply from Redis. */
async function timeoutAfterSignal(signal) {
  await aborted(signal)
  await sleep(1000)
  throw noReply()
}

/**
 * Rejects once the lock must have expired if Redis is down, so that nothing is left to release.
 *
 * @param {number} ttl
 * @param {() => Promise<void>} diagnose   rejects with the cause of the outage, if it finds one
 * @param {AbortSignal} signal
 */
async function timeoutAfterExpiry(ttl, diagnose, signal) {
  await sleep(Math.min(ttl, MAX_TIMER_DELAY), undefined, { signal })
  // The last renewal may have been in flight.
  await Promise.all([slowServerGrace(), diagnose()])
  throw noReply()
}

function noReply() {
  return new LockError('no reply from Redis', { code: 'ERR_LOCK_UNKNOWN' })
}

function grantDetails({ key, owner, fencingToken, acquireDelay: waited }) {
  return { key, owner, fencingToken, waited }
}

function environment({ resource, key, owner, fencingToken }) {
  return {
    DIST_LOCK_TOKEN: fencingToken === undefined ? '' : String(fencingToken),
    DIST_LOCK_RESOURCE: resource,
    DIST_LOCK_KEY: key,
    DIST_LOCK_OWNER: owner,
  }
}

/**
 * Returns a function that logs lock events to stderr, because stdout belongs to the command. Events
 * without a message appear only with --json.
 */
function createReporter({ verbose, json }, resource) {
  return (event, details, text, level = 'detail') => {
    if (json) stderr.write(`${sanitizedJson({ event, resource, ...details })}\n`)
    else if (text && (verbose || level === 'warning')) {
      stderr.write(`dist-lock: ${sanitize(resource)}: ${text}\n`)
    }
  }
}

module.exports = { summary, help, options, takesCommand, execute }
