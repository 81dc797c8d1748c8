'use strict'

/**
 * The workloads, one file each, in the order of the report.
 *
 * @typedef {object} Workload
 * @property {string} name
 * @property {string} title
 * @property {string} legend   what the columns mean
 * @property {string[]} contenders   the contenders that take part
 * @property {number[]} sizes   how much work; one table for each
 * @property {(size: number) => string} sizeTitle
 * @property {{ rounds: number, seconds?: number }} full   how long, per contender and size; no
 *   seconds if the workload itself determines the time
 * @property {{ rounds: number, seconds?: number }} quick
 * @property {(redis: object, plan: object) => Promise<object[]>} measureRound   the samples of one
 *   round, see `rounds.js`
 * @property {object[]} columns   of the tables, see `report/columns.js`
 */
const WORKLOADS = [
  require('./free.js'),
  require('./pinned.js'),
  require('./tls.js'),
  require('./scripts.js'),
  require('./loop.js'),
  require('./crowd.js'),
  require('./processes.js'),
  require('./shared.js'),
  require('./idle.js'),
  require('./blocked.js'),
  require('./renewal.js'),
  require('./memory.js'),
  require('./start.js'),
]

module.exports = { WORKLOADS }
