'use strict'

const { fork } = require('node:child_process')
const { once } = require('node:events')
const path = require('node:path')
const { startRedis } = require('../__test__/support/redis.js')
const { startDelayProxy } = require('./proxy.js')

/** A worker that does not reply within this many milliseconds is killed, which fails the run. */
const TASK_TIMEOUT = 120_000

/** The parent's handle for a process that runs `worker.js`. */
class Worker {
  #child
  #exited

  constructor(execArgv) {
    this.#child = fork(path.join(__dirname, 'worker.js'), { execArgv })
    this.#exited = once(this.#child, 'exit')
  }

  /** Runs one of the worker's tasks, and returns its result. */
  async run(task, options) {
    const timer = setTimeout(() => this.kill(), TASK_TIMEOUT)
    this.#child.send({ task, options }, () => {})
    const reply = await Promise.race([once(this.#child, 'message'), this.#exited.then(() => {})])
    clearTimeout(timer)
    if (!reply) throw new Error(`the worker exited or timed out in '${task}'`)
    return reply[0].result
  }

  /** Does not wait for pending calls, which would take a minute with some libraries. */
  async kill() {
    this.#child.kill('SIGKILL')
    await this.#exited
  }
}

/**
 * Starts the Redis servers and the worker processes for one contender. Contenders never share a server,
 * because dist-lock behaves differently on one that version 2 has used.
 *
 * @param {import('./workloads.js').Workload} workload
 * @param {{ name: string, checkout?: string }} contender
 */
async function startSession(workload, { name, checkout }) {
  const { processes = 1, topology, usage, delay, nodeFlags = [] } = workload
  const { servers, source } = await startServers(topology)
  const proxy = delay ? await startDelayProxy(source, delay) : undefined
  const workers = Array.from({ length: processes }, () => new Worker(nodeFlags))
  const options = { name, source: proxy?.url ?? source, checkout, usage }
  await Promise.all(workers.map((worker) => worker.run('connect', options)))

  return {
    servers,
    workers,
    async close() {
      await Promise.all(workers.map((worker) => worker.kill()))
      proxy?.close()
      await Promise.all(servers.map((server) => server.close()))
    },
  }
}

/** @param {import('./workloads.js').Workload['topology']} topology */
async function startServers(topology) {
  if (topology === 'cluster') {
    // This module loads the addon, which `index.js` has to check first.
    const { nodes, source } = await require('../__test__/support/cluster.js').startCluster()
    return { servers: nodes, source }
  }
  const servers = await Promise.all(Array.from({ length: topology ? 3 : 1 }, () => startRedis()))
  return { servers, source: topology ? servers.map(({ url }) => url) : servers[0].url }
}

module.exports = { startSession }
