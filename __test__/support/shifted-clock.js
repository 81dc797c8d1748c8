// @ts-check
'use strict'

const assert = require('node:assert/strict')
const { spawnSync } = require('node:child_process')
const { buildSharedLibrary } = require('./shared-library.js')

/** The `skip` option for tests that shift a clock. */
const skip =
  (process.platform !== 'linux' && 'needs LD_PRELOAD') ||
  (spawnSync('cc', ['--version']).status !== 0 && 'there is no C compiler')

/**
 * @param {string} clock
 * @param {number} seconds
 */
const source = (clock, seconds) => `
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static long shift(clockid_t clock) {
  return clock == ${clock} && access(getenv("CLOCK_TRIGGER"), F_OK) == 0 ? ${seconds} : 0;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = syscall(SYS_clock_gettime, clock, time);
  time->tv_sec += shift(clock);
  return result;
}

int gettimeofday(struct timeval *time, void *zone) {
  int result = syscall(SYS_gettimeofday, time, zone);
  time->tv_sec += shift(CLOCK_REALTIME);
  return result;
}
`

/**
 * Prepares a child process in which one clock jumps, for both JavaScript and Rust.
 *
 * @param {{ after(fn: () => unknown): void }} t
 * @param {'CLOCK_REALTIME' | 'CLOCK_BOOTTIME'} clock the wall clock, or the lease clock
 * @param {number} seconds
 * @returns {{ node: string[], trigger: string }} the evaluator for `runChild`, and the file
 *   whose creation shifts the clock
 */
function shiftedClock(t, clock, seconds) {
  const library = buildSharedLibrary(t, 'clock.so', source(clock, seconds))
  assert.ok(library, 'the library that shifts the clock did not compile')
  const trigger = `${library}.trigger`
  const env = [`LD_PRELOAD=${library}`, `CLOCK_TRIGGER=${trigger}`]
  return { node: ['env', ...env, process.execPath, '--eval'], trigger }
}

module.exports = { shiftedClock, skip }
