'use strict'

const { stdout } = require('./output.js')
const { onPause } = require('./signals.js')
const { style } = require('./style.js')
const { lockTable } = require('./table.js')
const { fit } = require('./width.js')

const [HIDE_CURSOR, SHOW_CURSOR] = ['\x1b[?25l', '\x1b[?25h']
/** Terminals disagree on how wide some characters are. What is too long all the same must not take two lines. */
const [CUT_LINES, WRAP_LINES] = ['\x1b[?7l', '\x1b[?7h']
/** To the top left; clear the line; clear what follows. */
const [HOME, CLEAR_LINE, CLEAR] = ['\x1b[H', '\x1b[2K', '\x1b[J']

/** Keeps a table of locks up to date on the whole terminal, whatever size that has, until `close`. */
class Screen {
  #title
  #snapshot
  /** The time of day at which the snapshot arrived. */
  #time
  #isStale = false
  #redraw = () => this.#draw(true)
  #ignorePauses

  /** @param {string} title   the first line, before the time */
  constructor(title) {
    this.#title = title
    stdout.write(`${HIDE_CURSOR}${HOME}${CLEAR}`)
    process.stdout.on('resize', this.#redraw)
    this.#ignorePauses = onPause(() => stdout.write(SHOW_CURSOR), this.#redraw)
  }

  show(snapshot) {
    this.#snapshot = snapshot
    this.#time = new Date().toLocaleTimeString()
    this.#isStale = false
    this.#draw(false)
  }

  /** Replaces the title with a warning until the next snapshot. */
  markStale() {
    this.#isStale = true
    this.#draw(false)
  }

  /** Leaves the terminal as it was found, with the last table on it. */
  close() {
    process.stdout.off('resize', this.#redraw)
    this.#ignorePauses()
    stdout.write(SHOW_CURSOR)
  }

  /** @param {boolean} anew   something else may be on the terminal */
  #draw(anew) {
    if (!this.#snapshot) return
    // Some terminals, as of containers, say that they have no size.
    const [rows, columns] = [process.stdout.rows || 24, process.stdout.columns || 80]
    const lines = this.#lines(rows, columns).map((line) => `${CLEAR_LINE}${line}`)
    // The cursor stays below the table, if there is room: what follows must not write over it.
    const end = lines.length < rows ? `\n${CLEAR}` : ''
    const begin = `${HIDE_CURSOR}${CUT_LINES}${HOME}${anew ? CLEAR : ''}`
    stdout.write(`${begin}${lines.join('\n')}${end}${WRAP_LINES}`)
  }

  #lines(rows, columns) {
    const { bold, dim, red } = style(stdout)
    const title = this.#isStale
      ? red(fit(`stale: no reply from Redis since ${this.#time}`, columns))
      : dim(fit(`${this.#title}, ${this.#time}`, columns))
    // Besides the title, an empty line, the head, and the line of the cursor.
    const room = { rows: Math.max(0, rows - 4), columns }
    const { lines, more } = lockTable(this.#snapshot, room)
    const [head, ...locks] = lines
    if (more > 0) {
      const hidden = more + locks.splice(-1).length
      locks.push(dim(fit(`and ${hidden} more`, columns)))
    }
    const all = [title, '', bold(head), ...locks]
    // On the smallest terminals, how many there are matters most.
    return all.slice(-Math.max(1, rows - 1))
  }
}

module.exports = { Screen }
