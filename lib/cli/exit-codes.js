'use strict'

/**
 * The exit codes of `dist-lock`, as listed in `docs/command-line.md` and `dist-lock help`. From 64 on, they
 * follow sysexits(3) and the shell, so that they are not mistaken for those of most commands.
 */
module.exports = {
  OK: 0,
  /** A negative result: no holder was found, or a doctor check failed. */
  NO: 1,
  /** Invalid arguments (EX_USAGE). */
  USAGE: 64,
  /** Redis is unreachable or refused the request (EX_UNAVAILABLE). */
  REDIS: 69,
  /** A bug in dist-lock, or no native addon (EX_SOFTWARE). */
  BUG: 70,
  /** The output cannot be written, for example to a full disk (EX_IOERR). */
  OUTPUT: 74,
  /** The lock is busy (EX_TEMPFAIL). */
  TAKEN: 75,
  /** The command was stopped, or the lock was lost before the command exited. */
  LOST: 79,
  /** The command is not executable. */
  CANNOT_RUN: 126,
  /** The command was not found. */
  NOT_FOUND: 127,
  /** The base to which the signal number is added. */
  SIGNAL: 128,
}
