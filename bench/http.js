// @ts-check
'use strict'

// Measures the HTTP server of a worker under load from wrk.

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const { promisify } = require('node:util')
const { sum } = require('./statistics.js')

/**
 * @typedef {object} Session
 * @property {{ command(...args: string[]): Promise<string> }[]} servers
 * @property {{ run(task: string): Promise<any> }[]} workers
 */

/**
 * Returns the requests per second, and the scripts and microseconds of CPU time per request.
 *
 * @param {Session} session
 * @param {number} seconds   an integer
 */
async function measureHttp(session, seconds) {
  const url = await session.workers[0].run('listen')
  const before = await readCounters(session)
  const { stdout } = await promisify(execFile)('wrk', ['-t1', '-c100', `-d${seconds}s`, url])
  const after = await readCounters(session)
  assert.doesNotMatch(stdout, /Socket errors|Non-2xx/)

  /** @param {string} key */
  const perRequest = (key) => (after[key] - before[key]) / (after.requests - before.requests)
  return {
    rate: Number(/Requests\/sec:\s*(\S+)/.exec(stdout)?.[1]),
    loopCpu: perRequest('loopCpu'),
    cpu: perRequest('cpu'),
    redisCpu: perRequest('redisCpu'),
    scripts: perRequest('scripts'),
  }
}

/**
 * @param {Session} session
 * @returns {Promise<Record<string, number>>}
 */
async function readCounters({ servers, workers: [worker] }) {
  const own = await worker.run('serverCounters')
  const infos = await Promise.all(servers.map((server) => server.command('INFO', 'all')))
  /** @param {string} label */
  const read = (label) =>
    sum(infos.map((info) => Number(new RegExp(`^${label}([\\d.]+)`, 'm').exec(info)?.[1] ?? 0)))
  return {
    ...own,
    redisCpu: 1e6 * (read('used_cpu_sys:') + read('used_cpu_user:')),
    scripts: read('cmdstat_eval:calls=') + read('cmdstat_evalsha:calls='),
  }
}

module.exports = { measureHttp }
