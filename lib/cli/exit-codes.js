'use strict'

/**
 * The exit codes of `dist-lock`, as listed in `docs/command-line.md` and `dist-lock help`. From 64 on, they
 * follow sysexits(3) and the shell, so that they are not mistaken for those of most commands.
 */
module.exports = {
  OK: 0,
  /** The answer is no: no holder was found, or a check of doctor failed. */
  NO: 1,
  /** The command line is wrong (EX_USAGE). */
  USAGE: 64,
  /** Redis cannot be reached, or refuses (EX_UNAVAILABLE). */
  REDIS: 69,
  /** A bug in dist-lock, or no native addon (EX_SOFTWARE). */
  BUG: 70,
  /** What it has to say cannot be written, as on a full disk (EX_IOERR). */
  OUTPUT: 74,
  /** Somebody else holds the lock (EX_TEMPFAIL). */
  TAKEN: 75,
  /** The command was stopped, or its lock was gone before it had ended. */
  LOST: 79,
  /** The command cannot be run. */
  CANNOT_RUN: 126,
  /** There is no such command. */
  NOT_FOUND: 127,
  /** Plus the number of the signal. */
  SIGNAL: 128,
}
