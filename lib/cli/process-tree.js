'use strict'

const { spawnSync } = require('node:child_process')
const fs = require('node:fs')

/**
 * A command with all that is known to descend from it. A process group alone is not enough: timeout(1), setsid(1) and
 * others leave it. Once a process has ended, nothing tells what it had started. So that is found out before a signal
 * is sent.
 */
class ProcessTree {
  #command
  /** The group that the command leads, until all in it have ended: then its id may be used again. */
  #group
  /** The same for its session, in which those stay that only leave the group. Only Linux tells who is in it. */
  #session
  /** Our own process group, which gets the keys of the terminal. */
  #ours
  /** What was last seen of each process, by its id. */
  #known
  #mark

  /**
   * @param {number} command   its process id
   * @param {boolean} leadsGroup   whether it has a process group and a session of its own
   * @param {string} [mark]   a text that only its environment has: in our process group, that tells whose an orphan is
   */
  constructor(command, leadsGroup, mark) {
    this.#mark = mark
    this.#command = command
    this.#group = leadsGroup ? command : undefined
    this.#session = this.#group
    this.#known = new Map([[command, { group: this.#group, session: this.#session }]])
  }

  /**
   * @param {string | number} name   of the signal
   * @param {boolean} [isKey]   whether it came from a key, so that those in our process group have it already
   */
  signal(name, isKey = false) {
    this.#look()
    const groups = new Set()
    if (isKey) groups.add(this.#ours)
    if (this.#group) {
      send(-this.#group, name)
      groups.add(this.#group)
    }
    for (const [pid, { group }] of this.#known) if (!groups.has(group)) send(pid, name)
  }

  /** Returns whether our signals reach all of it: not what belongs to another user, as under sudo. */
  canSignal() {
    return [...this.#known.keys()].every((pid) => send(pid, 0) !== 'EPERM')
  }

  /** Returns whether one of those that get the keys of the terminal is not stopped. */
  ignoresKey() {
    this.#look()
    return [...this.#known.values()].some(
      ({ group, isStopped }) => group === this.#ours && !isStopped,
    )
  }

  /** Returns whether any of them had not ended at the last look. */
  isAlive() {
    return this.#known.size > 0
  }

  /** Returns whether anything has outlived the command, which has ended. */
  hasSurvivors() {
    // Its id may be that of another process by now.
    this.#known.delete(this.#command)
    this.#look()
    return this.#group !== undefined || this.#known.size > 0
  }

  #look() {
    // Without a list, those that we know can still be asked.
    const all = processes() ?? new Map([...this.#known].filter(([pid]) => exists(pid)))
    this.#ours = all.get(process.pid)?.group ?? this.#ours
    if (this.#group && !isAlive(this.#group, all)) this.#group = undefined

    const living = [...all].filter(([, { hasEnded }]) => !hasEnded)
    if (!living.some(([, { session }]) => session === this.#session)) this.#session = undefined
    const isKnown = ([pid, { group, session, started }]) => {
      if (this.#session && session === this.#session) return true
      const before = this.#known.get(pid)
      // Ids are used again.
      const isSame = before && (before.started ?? started) === started
      return isSame || group === this.#group || (group === this.#ours && isMarked(pid, this.#mark))
    }
    this.#known = new Map(living.filter(isKnown))
    for (const ancestor of this.#known.keys()) {
      for (const [pid, seen] of living) if (seen.parent === ancestor) this.#known.set(pid, seen)
    }
  }
}

/** Returns whether somebody in the group has not ended. */
function isAlive(group, all) {
  const members = [...all.values()].filter((seen) => seen.group === group)
  // Where nobody waits for orphans, as in many containers, those that have ended stay in the group. And those of other
  // users may be missing in the list.
  return exists(-group) && (members.length === 0 || members.some(({ hasEnded }) => !hasEnded))
}

function isMarked(pid, mark) {
  try {
    return mark !== undefined && fs.readFileSync(`/proc/${pid}/environ`).includes(mark)
  } catch {
    // It has ended or belongs to another user, or this is not Linux.
    return false
  }
}

/** Returns the code of the error, if there is one: EPERM if it belongs to another user. */
function send(pid, name) {
  try {
    process.kill(pid, name)
  } catch (error) {
    return error.code
  }
}

function exists(pid) {
  return [undefined, 'EPERM'].includes(send(pid, 0))
}

/**
 * @typedef {{ hasEnded: boolean, isStopped: boolean, parent: number, group: number, session: number, started: string }} Seen
 * @returns {Map<number, Seen> | undefined} all processes by their ids, if they can be listed: on Windows, they cannot
 */
function processes() {
  if (process.platform === 'win32') return
  const rows = fs.existsSync('/proc/self/stat') ? fromProc() : fromPs()
  const all = rows.map(([pid, state, parent, group, session, ...started]) => {
    const hasEnded = /^[ZX]/.test(state)
    const isStopped = /^[Tt]/.test(state)
    const ids = { parent: +parent, group: +group, session: +session }
    return [+pid, { hasEnded, isStopped, ...ids, started: started.join(' ') }]
  })
  const list = new Map(all)
  return list.has(process.pid) ? list : undefined
}

function fromProc() {
  try {
    return fs
      .readdirSync('/proc')
      .filter((name) => /^\d+$/.test(name))
      .flatMap(readStat)
  } catch {
    // There are too many open files.
    return []
  }
}

function readStat(pid) {
  try {
    const stat = fs.readFileSync(`/proc/${pid}/stat`, 'latin1')
    // Before that comes the name of the program, which may contain anything.
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
    // The state is that of its first thread, which may end before the others.
    const state = fields[0] === 'Z' && fields[17] > 1 ? 'S' : fields[0]
    return [[pid, state, ...fields.slice(1, 4), fields[19]]]
  } catch {
    return []
  }
}

function fromPs() {
  const columns = ['pid=', 'stat=', 'ppid=', 'pgid=', 'lstart=']
  const args = ['-A', ...columns.flatMap((column) => ['-o', column])]
  const { status, stdout } = spawnSync('ps', args, { encoding: 'utf8' })
  // Ctrl-C may have ended it halfway.
  if (status !== 0) return []
  const rows = stdout.split('\n').map((line) => line.trim().split(/\s+/))
  // The ps of macOS does not tell the id of a session.
  return rows.map((row) => [...row.slice(0, 4), 0, ...row.slice(4)])
}

module.exports = { ProcessTree }
