'use strict'

// Tracks and signals the descendants of the command that `dist-lock run` started.

const { spawnSync } = require('node:child_process')
const fs = require('node:fs')
const path = require('node:path')

/**
 * A command and its known descendants. A process group is not enough, because timeout(1), setsid(1)
 * and others leave it. The children of an exited process cannot be identified, so the tree is
 * refreshed before each signal.
 */
class ProcessTree {
  /** Called when `toJSON` may have changed. */
  onChange = () => {}
  #command
  /** When the command started, which distinguishes it from a process that reuses its id. */
  #started
  /** The command's process group. Cleared once it is empty, because the id may then be reused. */
  #group
  /**
   * The command's session, until it is empty. It includes processes that only left the group. Only
   * Linux reports session membership.
   */
  #session
  /** The process group of `run`, which receives the terminal's keyboard signals. */
  #ownGroup
  /** The session of `run`, in which orphans are recognised by the mark. */
  #ownSession
  /** The last known state of each process, by pid. */
  #known
  #mark

  /**
   * @param {number} command   its process id
   * @param {boolean} leadsGroup   whether it has a process group and a session of its own
   * @param {string} [mark]   a unique string in its environment, which identifies its orphans in our session
   */
  constructor(command, leadsGroup, mark) {
    this.#mark = mark
    this.#command = command
    this.#group = leadsGroup ? command : undefined
    this.#session = this.#group
    this.#known = new Map([[command, { group: this.#group, session: this.#session }]])
  }

  /**
   * Records what another process needs to recognise the tree. A refresh would not do: it can miss
   * the child of a command that forks and exits at once, and then take the group for empty.
   */
  identify() {
    this.#recordIdentity(processes([process.pid, this.#command]) ?? new Map())
    this.#known.get(this.#command).started = this.#started
    this.onChange()
  }

  /** @param {Map<number, ProcessInfo>} all */
  #recordIdentity(all) {
    this.#ownGroup ??= all.get(process.pid)?.group
    this.#ownSession ??= all.get(process.pid)?.session
    this.#started ??= all.get(this.#command)?.started
  }

  /** Restores a tree from `toJSON`, in another process. */
  static fromJSON({ command, started, group, session, ownGroup, ownSession, mark, known }) {
    const tree = new ProcessTree(command, false, mark)
    tree.#started = started
    tree.#group = group
    tree.#session = session
    tree.#ownGroup = ownGroup
    tree.#ownSession = ownSession
    tree.#known = new Map(known)
    return tree
  }

  toJSON() {
    return {
      command: this.#command,
      started: this.#started,
      group: this.#group,
      session: this.#session,
      ownGroup: this.#ownGroup,
      ownSession: this.#ownSession,
      mark: this.#mark,
      known: [...this.#known].map(([pid, { group, started }]) => [pid, { group, started }]),
    }
  }

  /**
   * @param {string | number} name   the signal
   * @param {boolean} [isFromKeyboard]   whether the terminal has already sent it to our process group
   */
  signal(name, isFromKeyboard = false) {
    this.#refresh()
    const groups = new Set()
    if (isFromKeyboard) groups.add(this.#ownGroup)
    if (this.#group) {
      send(-this.#group, name)
      groups.add(this.#group)
    }
    for (const [pid, { group }] of this.#known) if (!groups.has(group)) send(pid, name)
  }

  /** Returns whether all processes can be signalled. Those of another user (under sudo) cannot. */
  canSignal() {
    return [...this.#known.keys()].every((pid) => send(pid, 0) !== 'EPERM')
  }

  /** Returns whether any process in our foreground group is not suspended. */
  hasRunningForeground() {
    this.#refresh()
    return [...this.#known.values()].some(
      ({ group, isStopped }) => group === this.#ownGroup && !isStopped,
    )
  }

  /** Returns whether any process was alive at the last refresh. */
  isAlive() {
    return this.#known.size > 0
  }

  /** Returns whether any descendant is alive. Call this after the command has exited. */
  hasSurvivors() {
    // The command's pid may have been reused.
    this.#known.delete(this.#command)
    this.#refresh()
    return !this.isEmpty()
  }

  /** @returns {number[]} the processes of the last refresh, or the negated id of their group if they cannot be listed */
  get pids() {
    return this.#known.size === 0 && this.#group ? [-this.#group] : [...this.#known.keys()]
  }

  /** Returns whether the last refresh found no process, not even an unlisted one in the group. */
  isEmpty() {
    return this.#group === undefined && this.#known.size === 0
  }

  #refresh() {
    // If processes cannot be listed, the known ones can still be probed.
    const all = processes() ?? new Map([...this.#known].filter(([pid]) => exists(pid)))
    this.#recordIdentity(all)
    const leaderStarted = all.get(this.#command)?.started
    if (leaderStarted && leaderStarted !== this.#started) this.#group = this.#session = undefined
    if (this.#group && !isAlive(this.#group, all)) this.#group = undefined

    const living = [...all].filter(([, { hasEnded }]) => !hasEnded)
    if (!living.some(([, { session }]) => session === this.#session)) this.#session = undefined
    const isKnown = ([pid, { group, session, started }]) => {
      if (this.#session && session === this.#session) return true
      const before = this.#known.get(pid)
      // Compare start times, because pids are reused.
      const isSame = before && (before.started ?? started) === started
      return (
        isSame ||
        group === this.#group ||
        (session === this.#ownSession && isMarked(pid, this.#mark))
      )
    }
    this.#known = new Map(living.filter(isKnown))
    for (const ancestor of this.#known.keys()) {
      for (const [pid, info] of living) if (info.parent === ancestor) this.#known.set(pid, info)
    }
    this.onChange()
  }
}

/** Returns whether the group has a live member. */
function isAlive(group, all) {
  const members = [...all.values()].filter((info) => info.group === group)
  // Without an init process that reaps orphans, as in many containers, zombies stay in the group.
  // Also, the list may omit the processes of other users.
  return exists(-group) && (members.length === 0 || members.some(({ hasEnded }) => !hasEnded))
}

function isMarked(pid, mark) {
  try {
    return mark !== undefined && fs.readFileSync(`/proc/${pid}/environ`).includes(mark)
  } catch {
    // The process has exited or belongs to another user, or this is not Linux.
    return false
  }
}

/** Sends a signal. Returns the error code on failure: EPERM for another user's process. */
function send(pid, name) {
  const endsTree = process.platform === 'win32' && ['SIGTERM', 'SIGKILL'].includes(name)
  if (endsTree) taskkill(pid)
  try {
    process.kill(pid, name)
  } catch (error) {
    return error.code
  }
}

/** Ends a process and its descendants on Windows, where they cannot be listed or signalled. */
function taskkill(pid) {
  // By its full path, because Windows would search the working directory first.
  const program = path.join(process.env.SystemRoot ?? 'C:\\Windows', 'System32', 'taskkill.exe')
  spawnSync(program, ['/pid', String(pid), '/t', '/f'], { stdio: 'ignore', windowsHide: true })
}

function exists(pid) {
  return [undefined, 'EPERM'].includes(send(pid, 0))
}

/**
 * @typedef {{ hasEnded: boolean, isStopped: boolean, parent: number, group: number, session: number,
 *   started?: string }} ProcessInfo
 * @param {number[]} [pids]   the only ones that are needed, including our own
 * @returns {Map<number, ProcessInfo> | undefined} all processes by pid, if they can be listed (not on Windows)
 */
function processes(pids) {
  const all = readRows(pids).map(([pid, state, parent, group, session, ...started]) => {
    const hasEnded = /^[ZX]/.test(state)
    const isStopped = /^[Tt]/.test(state)
    const ids = { parent: +parent, group: +group, session: +session }
    return [+pid, { hasEnded, isStopped, ...ids, started: started.join(' ') || undefined }]
  })
  const list = new Map(all)
  return list.has(process.pid) ? list : undefined
}

/** Never throws, because the command is running by now and must keep its lock. */
function readRows(pids) {
  if (process.platform === 'win32') return []
  try {
    // The watchdog may read /proc, whose start times cannot be compared with those of ps.
    if (process.permission?.has('fs.read', '/proc/self/stat') === false) {
      return fromPs({ withStartTime: false })
    }
    if (!fs.existsSync('/proc/self/stat')) return fromPs({ withStartTime: true })
    return (pids ?? fs.readdirSync('/proc').filter((name) => /^\d+$/.test(name))).flatMap(readStat)
  } catch {
    // Too many open files, or Node's permission model.
    return []
  }
}

function readStat(pid) {
  try {
    const stat = fs.readFileSync(`/proc/${pid}/stat`, 'latin1')
    // Skip the program name, which may contain any character.
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
    // The state is that of the main thread, which may exit before the other threads.
    const state = fields[0] === 'Z' && fields[17] > 1 ? 'S' : fields[0]
    return [[pid, state, ...fields.slice(1, 4), fields[19]]]
  } catch {
    return []
  }
}

/** @param {{ withStartTime: boolean }} options   BusyBox's ps rejects that column */
function fromPs({ withStartTime }) {
  const columns = ['pid=', 'stat=', 'ppid=', 'pgid=', ...(withStartTime ? ['lstart='] : [])]
  const args = ['-A', ...columns.flatMap((column) => ['-o', column])]
  const { status, stdout } = spawnSync('ps', args, { encoding: 'utf8' })
  // Ctrl-C may have interrupted ps.
  if (status !== 0) return []
  const rows = stdout.split('\n').map((line) => line.trim().split(/\s+/))
  // ps on macOS does not report session ids.
  return rows.map((row) => [...row.slice(0, 4), 0, ...row.slice(4)])
}

module.exports = { ProcessTree }
