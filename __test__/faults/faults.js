'use strict'

const { setTimeout: sleep } = require('node:timers/promises')

/**
 * The faults, by name. Each one breaks something, waits, and repairs it.
 *
 * @typedef {object} Scene
 * @property {import('./topologies.js').Topology} topology
 * @property {import('./random.js').Random} random
 * @property {import('./contenders.js').Contenders} contenders
 * @property {import('./election.js').Election} election
 *
 * @type {Record<string, (scene: Scene) => Promise<unknown>>}
 */
const COMMON_FAULTS = {
  /** Drops all traffic without closing any connection. */
  'a partition': (scene) => withMode(scene, 'blackhole'),
  'requests arrive and replies do not': (scene) => withMode(scene, 'swallow replies'),
  'connections are closed': async ({ topology, random }) => {
    random.oneOf(topology.nodes).proxy.hangUp()
  },
  'connections are closed on one side': async ({ topology, random }) => {
    random.oneOf(topology.nodes).proxy.halfOpen()
  },
  'nobody can connect': async ({ topology, random }) => {
    const { proxy } = random.oneOf(topology.nodes)
    proxy.refuse()
    proxy.hangUp()
    await sleep(random.between(100, 1500))
    await proxy.accept()
  },
  'the network is slow': async ({ topology, random }) => {
    const { proxy } = random.oneOf(topology.nodes)
    const delay = { request: random.between(0, 100), reply: random.between(0, 100) }
    proxy.delay = delay
    await sleep(random.between(500, 2000))
    proxy.delay = { request: 0, reply: 0 }
  },
  'a server is paused': async ({ topology, random }) => {
    const { server } = random.oneOf(topology.nodes)
    await server.pause()
    await sleep(random.between(100, 900))
    server.resume()
  },
  'a server is killed and started again': async ({ topology, random }) => {
    const { server } = random.oneOf(topology.nodes)
    await server.stop()
    await sleep(random.between(0, 300))
    await server.start()
    await topology.waitUntilHealthy?.()
  },
  'the server forgets its scripts': async ({ topology, random }) => {
    const { server } = random.oneOf(topology.nodes)
    await sendWithRetry(server, 'SCRIPT', 'FLUSH')
  },
  'a process is paused': ({ contenders, random }) => contenders.pauseOne(random.between(100, 3000)),
  'a process is killed': ({ contenders }) => contenders.replaceOne(),
  'the leader is paused': ({ election, random }) => election.pauseLeader(random.between(100, 3000)),
  'the leader is killed': ({ election }) => election.replaceLeader(),
  'a candidate is killed': ({ election }) => election.replaceAny(),
}

/** The fault in which asynchronous replication is known to lose locks. */
const LOSS = 'the primary dies with unreplicated writes'

/** Faults for topologies with replicas. */
const REPLICATION_FAULTS = {
  'an administrator fails over': async ({ topology }) => {
    await topology.failover()
    await topology.waitUntilHealthy()
  },
  'the primary dies': async (scene) => {
    const { server } = await scene.topology.primary()
    await crashAndRestart(scene, server)
    await scene.topology.waitUntilHealthy()
  },
  [LOSS]: async (scene) => {
    const { server } = await scene.topology.primary()
    const replicas = await replicasOf(server, scene.topology)
    const login = (...words) =>
      Promise.all(replicas.map((replica) => sendWithRetry(replica, 'CONFIG', 'SET', ...words)))
    // The replicas cannot reconnect, so only the primary knows of the grants from now on.
    await login('masteruser', 'nobody', 'masterauth', 'nothing')
    await sendWithRetry(server, 'CLIENT', 'KILL', 'TYPE', 'replica')
    await sleep(scene.random.between(200, 1000))
    await crashAndRestart(scene, server)
    await login('masteruser', '', 'masterauth', '')
    // A sentinel may have persisted the wrong credentials. Cluster nodes have no config file.
    const write = (replica) => replica.command('CONFIG', 'REWRITE').catch(() => {})
    await Promise.all(replicas.map(write))
    await scene.topology.waitUntilHealthy()
  },
  'the primary is paused until a failover': async ({ topology, random }) => {
    const { server } = await topology.primary()
    await server.pause()
    await sleep(random.between(2000, 4000))
    server.resume()
    await topology.waitUntilHealthy()
  },
}

async function withMode({ topology, random }, mode) {
  const { proxy } = random.oneOf(topology.nodes)
  proxy.mode = mode
  await sleep(random.between(100, 2500))
  // Close the connections, because the dropped bytes will never arrive.
  proxy.hangUp()
  proxy.mode = 'pass'
}

async function crashAndRestart({ random }, server) {
  await server.stop()
  await sleep(random.between(2000, 4000))
  await server.start()
}

/** Retries once, because a sentinel closes all connections to a server whose role it changes. */
const sendWithRetry = (server, ...words) =>
  server.command(...words).catch(() => server.command(...words))

async function replicasOf({ port }, { nodes }) {
  const servers = nodes.map(({ server }) => server)
  const roles = await Promise.all(servers.map((server) => sendWithRetry(server, 'ROLE')))
  return servers.filter((_, at) => roles[at][0] === 'slave' && roles[at][2] === port)
}

/**
 * @param {import('./topologies.js').Topology} topology
 * @param {string[]} [only]   restricts the result to these names
 */
function faultsOf(topology, only) {
  const all = Object.entries({ ...COMMON_FAULTS, ...(topology.failover && REPLICATION_FAULTS) })
  return only ? all.filter(([name]) => only.includes(name)) : all
}

module.exports = { faultsOf, LOSS }
