// @ts-check
'use strict'

// The figures that open docs/benchmarks.md.

/**
 * @typedef {object} Situation
 * @property {string} title   in a user's words
 * @property {string} workload
 * @property {string} key   of one of its figures
 * @property {string} [ours]   the contender; by default the workload's first
 * @property {string} unit   follows the alternative's value
 */

/** @type {Situation[]} */
const SITUATIONS = [
  {
    title: 'A saturated web server locks a new name per request',
    workload: 'http',
    key: 'rate',
    ours: 'request-signal',
    unit: 'requests/s',
  },
  {
    title: 'Such a server upgrades from version 2, keeping `acquire`',
    workload: 'http-drop-in',
    key: 'rate',
    unit: 'requests/s',
  },
  {
    title: 'Such a server locks on three independent Redis servers',
    workload: 'http-redlock',
    key: 'rate',
    unit: 'requests/s',
  },
  {
    title: 'Such a server keeps a semaphore full',
    workload: 'http-permits-20',
    key: 'rate',
    unit: 'requests/s',
  },
  {
    title: '1,000 callers in a process each take a free lock',
    workload: 'request-1000',
    key: 'rate',
    unit: 'locks/s',
  },
  {
    title: 'They use `acquire`, without renewal',
    workload: 'acquire-1000',
    key: 'rate',
    unit: 'locks/s',
  },
  {
    title: 'Processes share a busy lock: the longest 1% of waits',
    workload: 'fleet',
    key: 'tailWait',
    unit: 'ms',
  },
  {
    title: 'Processes share a busy lock: the median wait',
    workload: 'fleet',
    key: 'medianWait',
    unit: 'ms',
  },
  {
    title: 'Processes take the same lock nonstop, with `acquire`',
    workload: 'processes-8',
    key: 'rate',
    unit: 'grants/s',
  },
  {
    title: 'A process takes and releases one free lock over a network',
    workload: 'latency-delayed',
    key: 'latency',
    ours: 'request',
    unit: 'ms',
  },
  {
    title: 'A quiet service takes a free lock from a local Redis',
    workload: 'service',
    key: 'latency',
    ours: 'request-signal',
    unit: 'ms',
  },
]

module.exports = { SITUATIONS }
