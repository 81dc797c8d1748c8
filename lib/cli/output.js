'use strict'

const fs = require('node:fs')
const { setTimeout: sleep } = require('node:timers/promises')
const tty = require('node:tty')
const { promisify } = require('node:util')
const exitCodes = require('./exit-codes.js')

const write = promisify(fs.write)

const SIGPIPE = 13

/** How long the reader of a pipe may take for the last lines, in milliseconds. */
const MOMENT = 500

/** Many lines are written together until they have so many characters. */
const CHUNK = 1 << 16

/** Milliseconds until a full pipe is tried again, if somebody else has made it non-blocking. */
const INTERVAL = 10

/**
 * Writes to one of our outputs. Not through `process.stdout`, except on a terminal: Node makes a pipe non-blocking,
 * for everybody who writes to it. Most programs then lose what does not fit into it, and `run` shares its outputs with
 * a command, or with that of another `run`.
 *
 * On a terminal, Node's streams block this thread until the text is taken, which after Ctrl-S may be never. `run` must
 * stop its command even then, so stderr uses one only on Windows, whose console does not take UTF-8.
 */
class Output {
  /** Fulfilled when all has been written. */
  written = Promise.resolve()
  #fd
  #failed
  /** Node's own, if that is used. */
  #stream
  /** What is not written yet. */
  #texts = []
  #hasEnded = false

  /**
   * @param {number} fd
   * @param {'stdout' | 'stderr'} name
   * @param {(error: NodeJS.ErrnoException) => unknown} failed   called when something cannot be written
   */
  constructor(fd, name, failed) {
    this.#fd = fd
    this.#failed = failed
    this.isTTY = tty.isatty(fd)
    if (this.isTTY && (name === 'stdout' || process.platform === 'win32')) {
      // Only a write may fail: Node also has an error if a terminal that is gone has changed its size.
      this.#stream = process[name].on('error', () => {})
    }
  }

  /** Starts at once, if it can: a command that is run next may write to the same place. */
  write(text) {
    if (this.#hasEnded) return
    this.#texts.push(text)
    if (this.#texts.length === 1) this.written = this.#writeAll()
  }

  /** Writes many lines, and makes no more of them than somebody reads. */
  async writeLines(lines) {
    let text = ''
    for (const line of lines) {
      text += `${line}\n`
      if (text.length < CHUNK) continue
      this.write(text)
      text = ''
      await this.written
      if (this.#hasEnded) return
    }
    if (text !== '') this.write(text)
    await this.written
  }

  /**
   * Writes no more than what it has begun. If nobody reads that, ends this process by `signal`: an exit would wait for the
   * thread that writes.
   *
   * @param {NodeJS.Signals} signal   has no listeners by then
   */
  end(signal) {
    this.#hasEnded = true
    this.#texts.length = Math.min(1, this.#texts.length)
    const isStuck = sleep(MOMENT).then(() => process.kill(process.pid, signal))
    this.written = Promise.race([this.written, isStuck])
  }

  async #writeAll() {
    for (; this.#texts.length > 0; this.#texts.shift()) await this.#write(this.#texts[0])
  }

  async #write(text) {
    if (this.#stream) {
      const error = await new Promise((resolve) => this.#stream.write(text, resolve))
      return error && this.#failed(error)
    }
    let rest = Buffer.from(text)
    while (rest.length > 0) {
      try {
        rest = rest.subarray((await write(this.#fd, rest)).bytesWritten)
      } catch (error) {
        if (error.code !== 'EAGAIN') return this.#failed(error)
        await sleep(INTERVAL)
      }
    }
  }
}

// Without stderr, a command under a lock goes on.
const stderr = new Output(2, 'stderr', () => {})
const stdout = new Output(1, 'stdout', async (error) => {
  // Nobody reads the rest (`| head`), or the terminal is gone.
  if (['EPIPE', 'EIO'].includes(error.code)) process.exit(exitCodes.SIGNAL + SIGPIPE)
  stderr.write(`dist-lock: ${error.message}\n`)
  await stderr.written
  process.exit(exitCodes.OUTPUT)
})

module.exports = { stderr, stdout }
