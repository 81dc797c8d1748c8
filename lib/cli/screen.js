'use strict'

// The full-screen view of `dist-lock watch`.

const { stdout } = require('./output.js')
const { onPause } = require('./signals.js')
const { style } = require('./style.js')
const { lockTable } = require('./table.js')
const { fit } = require('./width.js')

const [HIDE_CURSOR, SHOW_CURSOR] = ['\x1b[?25l', '\x1b[?25h']
/** Terminals disagree on the width of some characters, so wrapping is disabled while drawing. */
const [CUT_LINES, WRAP_LINES] = ['\x1b[?7l', '\x1b[?7h']
/** Move to the top left; clear the line; clear the rest of the screen. */
const [HOME, CLEAR_LINE, CLEAR] = ['\x1b[H', '\x1b[2K', '\x1b[J']

/** Shows a table of locks that fills the terminal and follows its size, until `close`. */
class Screen {
  #title
  #snapshot
  /** The time of day at which the snapshot arrived, or else the screen was opened. */
  #time = new Date().toLocaleTimeString()
  #isStale = false
  #redraw = () => this.#draw(true)
  #removePauseHandler

  /** @param {string} title   the first line, before the time */
  constructor(title) {
    this.#title = title
    stdout.write(`${HIDE_CURSOR}${HOME}${CLEAR}`)
    process.stdout.on('resize', this.#redraw)
    this.#removePauseHandler = onPause(() => stdout.write(SHOW_CURSOR), this.#redraw)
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

  /** Restores the terminal, and leaves the last table on it. */
  close() {
    process.stdout.off('resize', this.#redraw)
    this.#removePauseHandler()
    stdout.write(SHOW_CURSOR)
  }

  /** @param {boolean} clearFirst   whether other output may be on the terminal */
  #draw(clearFirst) {
    if (!this.#snapshot && !this.#isStale) return
    // Some terminals, for example in containers, report a size of 0.
    const [rows, columns] = [process.stdout.rows || 24, process.stdout.columns || 80]
    const lines = this.#lines(rows, columns).map((line) => `${CLEAR_LINE}${line}`)
    // Leave the cursor below the table if there is room, so that later output does not overwrite
    // it.
    const end = lines.length < rows ? `\n${CLEAR}` : ''
    const begin = `${HIDE_CURSOR}${CUT_LINES}${HOME}${clearFirst ? CLEAR : ''}`
    stdout.write(`${begin}${lines.join('\n')}${end}${WRAP_LINES}`)
  }

  #lines(rows, columns) {
    const { bold, dim, red } = style(stdout)
    const title = this.#isStale
      ? red(fit(`stale: no reply from Redis since ${this.#time}`, columns))
      : dim(fit(`${this.#title}, ${this.#time}`, columns))
    if (!this.#snapshot) return [title]
    // Reserve rows for the title, a blank line, the header and the cursor.
    const room = { rows: Math.max(0, rows - 4), columns }
    const { lines, more } = lockTable(this.#snapshot, room)
    const [head, ...locks] = lines
    if (more > 0) {
      const hidden = more + locks.splice(-1).length
      locks.push(dim(fit(`and ${hidden} more`, columns)))
    }
    const all = [title, '', bold(head), ...locks]
    // On a tiny terminal, keep the last lines: the number of locks matters most.
    return all.slice(-Math.max(1, rows - 1))
  }
}

module.exports = { Screen }
