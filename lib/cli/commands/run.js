'use strict'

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
const { CONNECTION_OPTIONS, connect, waitForRemainingNodes } = require('../connection.js')
const { duration, formatDuration } = require('../duration.js')
const { UsageError, explain, isOutage } = require('../errors.js')
const exitCodes = require('../exit-codes.js')
const { explainSpawnError, formatCommand } = require('../spawn-error.js')
const { stderr } = require('../output.js')
const { exitCodeOf, onSignal } = require('../signals.js')

const summary = 'run a command while holding a lock'

const help = `Usage: dist-lock run [options] RESOURCE -- COMMAND [ARGUMENT…]

Waits for the lock RESOURCE, runs COMMAND while holding it, and exits with COMMAND's exit code. The
lock is renewed until COMMAND exits. If this machine crashes, the lock expires after --ttl.

Examples:
  # In the crontab of every host, below DIST_LOCK_URL=redis://…: one runs it, the others exit silently
  dist-lock run --wait 0 --min-hold 5m nightly-backup -- /usr/local/bin/backup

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
                         failed (COMMAND cannot start), not-released, unguarded (memory:) or error

Environment of COMMAND:
  DIST_LOCK_TOKEN        the fencing token, larger than that of every earlier holder; empty if none
  DIST_LOCK_RESOURCE, DIST_LOCK_KEY, DIST_LOCK_OWNER

SIGTERM, SIGINT, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2 and SIGALRM are forwarded to COMMAND and its
descendants, and the lock is held until they have exited.

After --max-hold, or when the lock is lost, COMMAND receives SIGTERM, and SIGKILL after --kill-after.
The lock is lost if it is revoked, or if Redis is unavailable for about two thirds of --ttl. If
dist-lock itself crashes or receives SIGKILL, COMMAND continues without the lock.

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

/** Signals that ask a command to end. Others may ask it to read its settings again, long before it does. */
const ENDING = ['SIGINT', 'SIGTERM', 'SIGQUIT']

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
    const advice = positionals.some((word) => word.includes('://'))
      ? '; pass a URL with --url'
      : ''
    const names = positionals.map((name) => describeName(name).replaceAll('`', '')).join(' and ')
    throw new UsageError(`Expected one resource before --; got ${names}${advice}`)
  }
  const request = readRequest(values)
  const tell = teller(values, resource)
  const { locks, source } = connect(values, { minReplicas: request.minReplicas })
  // Whoever writes --url memory: wants to try something. A variable may be left over from that.
  if (!values.url && source.settings().memory !== undefined) {
    const text =
      'this lock does not exclude other processes: the URL in the environment is memory:, which is local to this process'
    tell('unguarded', {}, text, 'trouble')
  }

  let child
  let ending
  const interrupt = new AbortController()
  const restore = onSignal((signal) => {
    ending ??= signal
    child?.forward(signal)
    if (!child || ENDING.includes(signal)) interrupt.abort()
  })
  try {
    const lock = await wait({ locks, source }, resource, request, interrupt.signal, tell)
    if (interrupt.signal.aborted) {
      if (lock) await lock.release()
      return ending
    }
    if (!lock) {
      const asked = request.timeout === 0
      const text = asked ? 'busy' : `still busy after ${formatDuration(request.timeout)}`
      tell('taken', {}, text, asked ? 'detail' : 'trouble')
      await waitForRemainingNodes(source)
      return ending ?? request.conflictExitCode
    }
    const next = `running ${formatCommand(command[0])}`
    tell('acquired', grant(lock), `acquired after ${formatDuration(lock.acquireDelay)}; ${next}`)
    child = new Child(command, { ...process.env, ...environment(lock) })
    return await hold(lock, child, command, request, tell, interrupt.signal)
  } finally {
    restore()
    // Ends renewal now: the exit waits until stderr is written, which may be never.
    locks.close().catch(() => {})
  }
}

/** The most permits or replicas that anybody could mean. */
const MANY = 999_999

function readRequest(values) {
  const conflictExitCode = values['conflict-exit-code'] ?? String(exitCodes.TAKEN)
  const limits = { least: 100, most: MAX_TIMER_DELAY }
  return {
    timeout: duration('wait', values.wait ?? 'forever', { forever: true }),
    ttl: duration('ttl', values.ttl ?? '30s', { least: 100 }),
    minHold: duration('min-hold', values['min-hold'] ?? '0'),
    maxHold: duration('max-hold', values['max-hold'] ?? 'forever', { forever: true, ...limits }),
    killAfter: duration('kill-after', values['kill-after'] ?? '10s', { most: MAX_TIMER_DELAY }),
    sharing: sharing(values),
    owner: values.owner ?? `${os.hostname()}:${process.pid}`,
    minReplicas: number('min-replicas', values['min-replicas'] ?? '0', 0, MANY),
    conflictExitCode: number('conflict-exit-code', conflictExitCode, 0, 255),
  }
}

/** The options of `acquire` that say how many may hold the lock at once. */
function sharing({ shared, permits }) {
  if (shared && permits !== undefined) {
    throw new UsageError('Expected --shared or --permits, not both')
  }
  if (shared) return { mode: 'shared' }
  return permits === undefined ? {} : { permits: number('permits', permits, 1, MANY) }
}

/** Returns the lock, `false` if it is taken, or nothing if a signal came first. */
async function wait({ locks, source }, resource, request, signal, tell) {
  const { timeout, ttl, owner, sharing } = request
  const waiting = new AbortController()
  try {
    // Connecting must not use up the time to wait.
    const answered = reach(locks, source, resource).catch((error) => {
      if (!error.redisCode || isOutage(error)) throw error
    })
    await Promise.race([answered, aborted(signal)])
    sayForWhom(locks, resource, waiting.signal, tell)
    const options = { timeout, ttl, owner, signal, autoExtend: true, ...sharing }
    return await locks.acquire(resource, options)
  } catch (error) {
    // Our place in the queue, or a lock without proof, would be left behind at the exit.
    await Promise.race([locks.close({ release: true }).catch(() => {}), briefly()])
    if (!signal.aborted) throw error
  } finally {
    waiting.abort()
  }
}

/** Connects to those who decide about the lock. */
async function reach(locks, source, resource) {
  if (!source.settings().members) return locks.getAcquiredLock(resource)
  await locks.info()
  // Independent servers may be unable to say who holds a lock that can be had.
  await Promise.race([locks.getAcquiredLock(resource).catch(() => {}), briefly()])
}

/** Waits for as long as a server takes that is slow or far away, but well. */
function briefly() {
  return sleep(2000, undefined, { ref: false })
}

/** Says who has the lock if we still wait for it after a second. */
async function sayForWhom(locks, resource, waiting, tell) {
  try {
    await sleep(1000, undefined, { signal: waiting })
    const holder = await locks.getAcquiredLock(resource)
    if (!holder || waiting.aborted) return
    const { key, owner } = holder
    // While we wait for replicas, the lock is ours.
    if (holder.id.startsWith(locks.clientId)) return
    const { DIST_LOCK_KEY: outerKey, DIST_LOCK_OWNER: outerOwner } = process.env
    const isInside = key === outerKey && owner === outerOwner
    const advice = isInside ? ', which is waiting for this command to exit' : ''
    tell('waiting', { owner }, `waiting for ${sanitize(owner || 'the holder')}${advice}`, 'trouble')
  } catch (error) {
    // Otherwise the wait is over, or will fail for the same reason.
    if (error.redisCode === 'WRONGTYPE' && !waiting.aborted) {
      tell(
        'waiting',
        { owner: null },
        'waiting for a key written by another program',
        'trouble',
      )
    }
  }
}

function aborted(signal) {
  return new Promise((resolve) => {
    if (signal.aborted) resolve()
    else signal.addEventListener('abort', resolve, { once: true })
  })
}

/** Holds the lock until the command has ended. */
async function hold(lock, child, command, request, tell, signal) {
  const began = performance.now()
  const { minHold, maxHold, killAfter } = request
  let stopped
  const stop = (event, why) => {
    stopped = event
    const exception = child.stop(killAfter) ? '' : ', except for processes of other users'
    tell(event, {}, `${why}; stopping the command${exception}`, 'trouble')
  }
  const lost = () => stop('lost', lock.signal.reason.message)
  if (lock.signal.aborted) lost()
  else lock.signal.addEventListener('abort', lost)
  // The lock itself has no such limit, or the next one would have it while this command still comes to its end.
  const overdue = () => {
    if (!stopped) stop('overdue', `reached --max-hold (${formatDuration(maxHold)})`)
  }
  const limit = maxHold < Infinity && setTimeout(overdue, maxHold)

  let end
  try {
    if (child.pid) tell('started', { pid: child.pid })
    end = await child.ended
    const exitCode = exitCodeOf(end)
    tell('ended', { exitCode }, `the command exited with ${exitCode}`)
  } catch (error) {
    const { exitCode, why } = explainSpawnError(command[0], error)
    end = exitCode
    const text = `${formatCommand(command[0])}: ${why}`
    tell('failed', { exitCode, message: why }, text, 'trouble')
  }
  clearTimeout(limit)
  lock.signal.removeEventListener('abort', lost)
  if (stopped === 'lost') return exitCodes.LOST
  // One that could not run has done nothing, and another host may still do it.
  const left = child.pid ? Math.ceil(began + minHold - performance.now()) : 0
  const wasLost = await letGo(lock, left, request, tell, signal)
  return stopped || wasLost ? exitCodes.LOST : end
}

/**
 * Releases the lock; or, if it is to be kept for `left` milliseconds more, leaves it to end by itself.
 * Returns whether it counts as gone before the command had ended. A failure does not make the command fail: the
 * ttl ends the lock.
 */
async function letGo(lock, left, { ttl }, tell, signal) {
  const ended = performance.now()
  // A shorter extension may be over before its answer comes.
  const isKept = left > 1000
  // A renewal that is sent before the extension is answered would keep it for the whole ttl.
  if (isKept && left < ttl) engine.stopRenewal(Lock.whereIs(lock).locker.number, lock.id)
  const certain = Math.min(lock.remaining, isKept ? left : Infinity)
  const inTime = (answer) => Promise.race([answer, runsOut(signal)])
  try {
    let isHeld = await inTime(left > 0 ? lock.extend(isKept ? left : ttl) : lock.release())
    // Only this first answer tells of the command's time, unless it is so late that the lock may have expired since.
    const isLate = certain > 0 && performance.now() - ended >= certain
    if (!isHeld && !isLate) {
      tell('lost', {}, 'the lock was lost, possibly before the command exited', 'trouble')
      return true
    }
    if (isHeld && isKept) await inTime(lastsUntil(lock, ended + left))
    if (isHeld && left > 0 && !isKept) {
      await sleep(Math.max(0, ended + left - performance.now()))
      isHeld = await inTime(lock.release())
    }
    const message = 'the lock was no longer held at release; it is unknown when it was lost'
    if (!isHeld) tell('not-released', { message }, message, 'trouble')
    else if (isKept) tell('kept', { remaining: left }, `kept for ${formatDuration(left)}`)
    else tell('released', {}, 'released')
  } catch (error) {
    const { text } = explain(error)
    const what = isKept ? 'could not extend the lock for --min-hold, so it may expire' : 'could not confirm the release; the lock expires'
    const message = `${what} within ${formatDuration(ttl)}: ${text}`
    tell('not-released', { code: error.code, message: text }, message, 'trouble')
  }
  return false
}

/**
 * Waits until a lock that was extended to this `end` surely lasts about that long. An earlier renewal may arrive after it, and
 * shorten it again: the core then sets it once more, unless we exit before.
 */
async function lastsUntil(lock, end) {
  while (lock.remaining < 0.95 * (end - performance.now())) {
    if (lock.remaining === 0)
      throw new LockError('Redis did not confirm the extension', { code: 'ERR_LOCK_UNKNOWN' })
    await sleep(10)
  }
}

/** Whoever has asked for the end does not wait long for an answer of Redis. */
async function runsOut(signal) {
  await aborted(signal)
  await sleep(1000)
  throw new LockError('no reply from Redis', { code: 'ERR_LOCK_UNKNOWN' })
}

function grant({ key, owner, fencingToken, acquireDelay: waited }) {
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

/** Reports what happens to the lock, on stderr: stdout belongs to the command. Without a text, only to programs. */
function teller({ verbose, json }, resource) {
  return (event, details, text, importance = 'detail') => {
    if (json) stderr.write(`${sanitizedJson({ event, resource, ...details })}\n`)
    else if (text && (verbose || importance === 'trouble')) {
      stderr.write(`dist-lock: ${sanitize(resource)}: ${text}\n`)
    }
  }
}

module.exports = { summary, help, options, takesCommand, execute }
