'use strict'

// npm run test:soak [-- --minutes 10] [--topology standalone]
//
// Locks for a long time in one process while connections break at random. The process's memory, handles and
// connections, and the server's keys and channels, must not grow.

const { readdirSync } = require('node:fs')
const { parseArgs } = require('node:util')
const { setTimeout: sleep } = require('node:timers/promises')
const distLock = require('../../index.js')
const { Random } = require('./random.js')
const { topologies } = require('./topologies.js')

const { values } = parseArgs({
  options: {
    minutes: { type: 'string', default: '2' },
    topology: { type: 'string', default: 'standalone' },
  },
})

const OPTIONS = { connectTimeout: 5000, commandTimeout: 1000, ttl: 1000, nodeTimeout: 250 }
/** The allowed ratio of the last sample to the one after the first third, not counting noise. */
const GROWTH = { rss: 1.1, handles: 1, descriptors: 1, keys: 1 }
const NOISE = { rss: 8e6, handles: 4, descriptors: 8, keys: 4 }
/** How many may remain once all managers are closed. Some connections are still closing. */
const MAX_LEFT = { connections: 2, channels: 0 }
/** No faults are injected for this long before a sample, because they would close leaked connections. */
const QUIET_PERIOD = 3000

/** Exercises a manager's features, and regularly replaces the manager. */
async function work(topology, random, counts, isDone) {
  const { source, names, options } = topology
  while (!isDone()) {
    const locks = distLock(source, { ...OPTIONS, ...options })
    for (let number = 0; number < 200 && !isDone(); number++) {
      const name = random.is(0.5)
        ? random.oneOf(names)
        : `own-${Math.floor(random.between(0, 1e6))}`
      const signal = random.is(0.1)
        ? AbortSignal.timeout(Math.ceil(random.between(1, 20)))
        : undefined
      try {
        const autoExtend = random.is(0.3)
        const lock = await locks.acquire(name, { timeout: 2000, autoExtend, signal })
        if (lock === false) continue
        lock.signal.addEventListener('abort', () => counts.lost++)
        counts.grants++
        await sleep(random.between(0, 3))
        if (random.is(0.1)) await lock.extend(500)
        // One lock in fifty is never released, and expires with its TTL.
        if (random.is(0.98)) await lock.release()
      } catch {
        counts.failures++
        await sleep(20)
      }
    }
    await locks.close({ release: true }).catch(() => {})
  }
}

async function disturb({ nodes }, random, isDone) {
  while (!isDone()) {
    await sleep(random.between(200, 3000))
    if (isDone()) return
    const { proxy } = random.oneOf(nodes)
    if (random.is(0.5)) proxy.hangUp()
    else proxy.halfOpen()
  }
}

async function sample({ nodes }) {
  for (let turn = 0; turn < 3; turn++) {
    global.gc()
    await sleep(20)
  }
  const sum = async (measure) => {
    const counts = await Promise.all(nodes.map(({ server }) => measure(server)))
    return counts.reduce((total, count) => total + count, 0)
  }
  return {
    rss: process.memoryUsage().rss,
    handles: process.getActiveResourcesInfo().length,
    descriptors: readdirSync('/proc/self/fd').length,
    connections: await sum(async (server) => {
      const list = await server.command('CLIENT', 'LIST')
      return list.split('\n').filter((line) => line.includes('name=dist-lock')).length
    }),
    channels: await sum(async (server) => (await server.command('PUBSUB', 'CHANNELS', '*')).length),
    keys: await sum((server) => server.command('DBSIZE')),
  }
}

/** Waits for background work to finish, then takes a sample. */
async function sampleWhenIdle(topology) {
  await sleep(2500)
  return sample(topology)
}

async function main() {
  const ends = []
  const t = { after: (end) => ends.push(end) }
  const topology = await topologies[values.topology](t)
  const random = new Random(1)
  const counts = { grants: 0, lost: 0, failures: 0 }
  const end = performance.now() + Number(values.minutes) * 60_000

  const samples = []
  while (performance.now() < end) {
    const until = performance.now() + Math.max(5000, (Number(values.minutes) * 60_000) / 12)
    const isDone = () => performance.now() > Math.min(until, end)
    const all = Array.from({ length: 20 }, () => work(topology, random.fork(), counts, isDone))
    const isQuiet = () => performance.now() > Math.min(until, end) - QUIET_PERIOD
    await Promise.all([...all, disturb(topology, random.fork(), isQuiet)])
    samples.push(await sampleWhenIdle(topology))
    console.log(JSON.stringify({ ...counts, ...samples.at(-1) }))
  }
  for (const close of ends.reverse()) await close()
  checkSamples(samples)
}

function checkSamples(samples) {
  const before = samples[Math.floor(samples.length / 3)]
  const after = samples.at(-1)
  for (const [name, growth] of Object.entries(GROWTH)) {
    if (after[name] <= before[name] * growth + NOISE[name]) continue
    console.log(`${name} grew from ${before[name]} to ${after[name]}`)
    process.exitCode = 1
  }
  for (const [name, most] of Object.entries(MAX_LEFT)) {
    const left = samples.map((sample) => sample[name]).filter((count) => count > most)
    if (left.length === 0) continue
    console.log(`${name} were left when all managers were closed: ${left}`)
    process.exitCode = 1
  }
}

main()
