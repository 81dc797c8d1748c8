'use strict'

const {
  OURS,
  SHARED,
  PERMITS,
  ORIGINAL,
  BARE,
  SET,
  TURNS,
  MESSAGE,
} = require('./contenders/index.js')

/**
 * What this package should achieve, measured in one run with the others. Missed targets stay in the list.
 *
 * @typedef {object} Target
 * @property {string} says
 * @property {string} workload
 * @property {number} [size]   all sizes of the workload if absent
 * @property {string} figure
 * @property {string} [whose]   the contender that should reach it, if not `OURS`
 * @property {string} [nextTo]   compares the ratio to this contender's figure in the same round
 *   (`BEST`: the best other library's) instead of the figure itself
 * @property {number} [most]
 * @property {number} [least]
 * @property {boolean} [always]   must hold in every round, not only for the median
 */

const BEST = 'best'

/** @type {Target[]} */
const TARGETS = [
  ...of('free', [
    { says: 'latency (p50)', size: 1, figure: 'p50', nextTo: ORIGINAL, most: 1 },
    { says: 'process CPU per lock', figure: 'processCpu', nextTo: ORIGINAL, most: 1.3 },
    { says: 'p99', figure: 'p99', nextTo: BEST, most: 1 },
    { says: 'CPU of process and Redis', size: 100, figure: 'allCpu', nextTo: BEST, most: 0.8 },
    { says: 'locks/s', size: 100, figure: 'rate', nextTo: ORIGINAL, least: 2.5 },
    { says: 'locks/s', size: 100, figure: 'rate', nextTo: BEST, least: 1.6 },
    { says: 'locks/s', size: 1000, figure: 'rate', nextTo: ORIGINAL, least: 3 },
    { says: 'locks/s', size: 1000, figure: 'rate', nextTo: BEST, least: 2.5 },
    ...[100, 1000].flatMap((size) => [
      { says: 'locks/s', size, figure: 'rate', nextTo: BARE, least: 0.8 },
      { says: 'JS thread per lock', size, figure: 'threadCpu', nextTo: ORIGINAL, most: 0.2 },
    ]),
  ]),
  ...of('pinned', [{ says: 'latency (p50)', figure: 'p50', nextTo: 'ioredis', most: 1.25 }]),
  ...of('tls', [{ says: 'latency (p50)', figure: 'p50', nextTo: SET, most: 1.1 }]),
  ...of('scripts', [
    { says: 'a lock alone', figure: 'alone', nextTo: ORIGINAL, most: 1.2 },
    { says: 'handed on, × alone', figure: 'besideAlone', most: 1.5 },
  ]),
  ...of('loop', [{ says: 'delay (p99)', figure: 'p99', nextTo: BEST, most: 1 }]),
  ...of('crowd', [
    { says: 'grants/s', figure: 'rate', nextTo: TURNS, least: 0.8 },
    { says: 'commands per grant', figure: 'commands', most: 1.2 },
    { says: 'share that jumped the queue', figure: 'jumped', most: 0, always: true },
  ]),
  ...of('processes', [
    { says: 'grants/s', figure: 'rate', nextTo: ORIGINAL, least: 0.95 },
    { says: "Jain's index", figure: 'jain', least: 0.99 },
    { says: 'owner changes/s', figure: 'changes', nextTo: BEST, least: 2 },
    { says: 'longest wait in fair turns', figure: 'longestWait', most: 3 },
  ]),
  ...of('shared', [
    { says: 'grants/s of readers', whose: SHARED, figure: 'rate', nextTo: OURS, least: 2 },
    {
      says: 'grants/s of 10 permits',
      whose: PERMITS,
      size: 1,
      figure: 'rate',
      nextTo: OURS,
      least: 1,
    },
  ]),
  ...of('idle', [
    { says: 'commands/s', figure: 'commands', most: 5 },
    { says: 'from release to the lock', figure: 'wake', nextTo: BEST, most: 1 },
    { says: 'round trips from release to the lock', figure: 'trips', most: 3 },
    // Most of that is the time to wake a process that has slept, whoever does it.
    { says: 'from release to the lock', figure: 'wake', nextTo: MESSAGE, most: 1.5 },
  ]),
  ...of('blocked', [
    { says: 'taken by another', figure: 'isTaken', most: 0, always: true },
    { says: 'still held', figure: 'saysHeld', least: 1, always: true },
    { says: 'ms remaining right after', figure: 'remaining', least: 1, always: true },
  ]),
  ...of('renewal', [
    { says: 'share that is kept', figure: 'kept', least: 1, always: true },
    { says: 'process CPU', size: 10_000, figure: 'processCpu', nextTo: BEST, most: 1 },
    { says: 'event-loop delay (p99)', size: 10_000, figure: 'p99', nextTo: BEST, most: 1 },
  ]),
  ...of('memory', [
    { says: 'bytes per waiter in Rust', size: 100_000, figure: 'gradual', most: 400 },
    { says: 'the same if all come at once', size: 100_000, figure: 'waiterNative', most: 400 },
    { says: 'bytes per waiter beyond its promise', size: 100_000, figure: 'beyond', most: 900 },
  ]),
]

function of(workload, targets) {
  return targets.map((target) => ({ ...target, workload }))
}

module.exports = { TARGETS, BEST }
