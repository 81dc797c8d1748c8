'use strict'

const assert = require('node:assert/strict')
const { spawn, spawnSync } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const path = require('node:path')
const { before, describe, test } = require('node:test')
const { installPackages } = require('../../scripts/packages.js')
const { runChild } = require('../support/child.js')
const { sharedRedis, startRedis } = require('../support/redis.js')

/** Larger examples, most of which combine dist-lock with another package. */

const EXAMPLES = path.join(__dirname, '../../examples')
const redis = sharedRedis()
const tooOld = Number.parseInt(process.versions.node) < 20 && 'needs Node 20'

before(() => {
  installPackages(EXAMPLES)
})

describe('each example runs', { concurrency: 2 }, () => {
  test('express.js does not oversell its stock', async () => {
    const { code, output } = await run('express.js')

    assert.equal(output, '5 chairs sold, 15 requests rejected as sold out\n')
    assert.equal(code, 0)
  })

  test('bullmq.js runs jobs concurrently, but only one per customer, and adopts a lock once', async () => {
    const { code, output } = await run('bullmq.js')

    assert.match(output, /^15 jobs, up to [23] at once, 1 at a time for one customer\n/)
    assert.match(output, /\nexport, delivery 1: lock adopted\nexport, delivery 2: lock acquired\n$/)
    assert.equal(code, 0)
  })

  test('cron.js runs each job on one of three hosts', { skip: tooOld }, async () => {
    const { code, output } = await run('cron.js')

    const times = output.match(/^\S+(?= runs on (ada|bob|eve)$)/gm)
    assert.ok(times.length >= 2, output)
    assert.deepEqual(times, [...new Set(times)])
    assert.equal(code, 0)
  })

  test('nestjs.mts compiles, and sends an invoice once', { skip: tooOld }, async (t) => {
    const tsc = path.join(path.dirname(require.resolve('typescript/package.json')), 'bin/tsc')
    const compiled = spawnSync(process.execPath, [tsc, '-p', EXAMPLES], { encoding: 'utf8' })
    assert.equal(compiled.stdout, '')

    const { code, output } = await run('nestjs.mjs')

    assert.equal(output, `[ 'sent', 'already sent' ]\n`)
    assert.equal(code, 0)

    await t.test('other modules can lock throughout its shutdown', () => {
      const hooks = ['onModuleDestroy', 'beforeApplicationShutdown', 'onApplicationShutdown']
      const jobsModule = `
        class Jobs {}
        for (const hook of ${JSON.stringify(hooks)}) {
          Jobs.prototype[hook] = () =>
            app.get(LOCKS).request('job', () => hook).catch(({ code }) => code).then(console.log)
        }
        Global()(Jobs)
        Module({})(Jobs)
        $&`
      const terminate = `
        setTimeout(() => {}, 60000) // keeps the process alive until the signal arrives
        process.kill(process.pid, 'SIGTERM')`
      const compiled = fs.readFileSync(path.join(EXAMPLES, 'nestjs.mjs'), 'utf8')

      // Global modules shut down in the reverse order of their imports.
      for (const imports of ['Jobs, LocksModule', 'LocksModule, Jobs']) {
        const input = compiled
          .replace('imports: [LocksModule]', `imports: [${imports}]`)
          .replace('let AppModule', jobsModule)
          .replace(/const invoices.*/s, terminate)
        const options = { cwd: EXAMPLES, env: { REDIS_URL: redis.url }, input, encoding: 'utf8' }
        const child = spawnSync(process.execPath, ['--input-type=module'], options)

        assert.deepEqual(child.stdout.trim().split('\n'), hooks)
        // Without `useProcessExit`, the signal would kill the process, which releases no locks.
        assert.equal(child.status, 0, child.stderr)
      }
    })
  })

  test('shutdown.js finishes its job on a repeated SIGTERM or SIGINT, and releases its lock', async (t) => {
    for (const signal of ['SIGTERM', 'SIGINT']) {
      const worker = start(t, 'shutdown.js')
      await worker.says(/report 1 started/)

      worker.kill(signal)
      await worker.says(/shutting down/)
      worker.kill(signal)

      const { code, output } = await worker.ended
      assert.match(output, /shutting down\nreport (\d+) finished\nstopped\n$/)
      assert.equal(code, 0)
      assert.equal(await redis.command('EXISTS', 'lock:reports'), 0)
    }
  })

  test('shutdown.js exits at its time limit if Redis is down', async (t) => {
    const server = await startRedis(t)
    const worker = runChild(t, { url: server.url }, ({ send, waitFor, url }) => {
      process.env.REDIS_URL = url
      console.log = send
      // The job must still hold its lock when Redis stops.
      require('node:timers/promises').setTimeout = () => waitFor('a message that never arrives')
      require('./examples/shutdown.js')
    })
    await worker.waitFor('report 1 started')

    await server.stop()
    await worker.kill('SIGTERM')

    const { code, errors } = await worker
    assert.deepEqual({ code, errors }, { code: 1, errors: '' })
  })

  test('leader-election.js has one leader, which is replaced when it crashes or resigns', async (t) => {
    const ada = start(t, 'leader-election.js', 'ada')
    await ada.says(/ada leads/)
    const bob = start(t, 'leader-election.js', 'bob')
    await bob.says(/bob is a candidate/)
    const eve = start(t, 'leader-election.js', 'eve')
    await eve.says(/eve is a candidate/)

    ada.kill('SIGKILL')
    const [second, third] = await Promise.race([
      bob.says(/bob leads/).then(() => [bob, eve]),
      eve.says(/eve leads/).then(() => [eve, bob]),
    ])
    assert.doesNotMatch(third.output(), / leads/)
    second.kill('SIGTERM')

    await third.says(/ leads/)
    assert.match((await second.ended).output, / resigns\n$/)
    third.kill('SIGINT')
    assert.equal((await third.ended).code, 0)
    assert.equal(await redis.command('EXISTS', 'lock:leader'), 0)
  })
})

function run(name) {
  return start({ after() {} }, name).ended
}

/** Starts an example against the shared Redis. `says` waits until its output matches a pattern. */
function start(t, name, ...args) {
  const env = { ...process.env, REDIS_URL: redis.url }
  const child = spawn(process.execPath, [path.join(EXAMPLES, name), ...args], {
    env,
    timeout: 60000,
  })
  t.after(() => child.kill('SIGKILL'))
  let output = ''
  const listeners = new Set()
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (text) => {
      output += text
      for (const listener of listeners) listener()
    })
  }
  const ended = once(child, 'close').then(([code]) => ({ code, output }))
  const says = (pattern) =>
    new Promise((resolve, reject) => {
      const listen = () => pattern.test(output) && resolve()
      listeners.add(listen)
      listen()
      ended.then(() => reject(new Error(`${name} never said ${pattern}:\n${output}`)))
    })
  return { ended, says, output: () => output, kill: (signal) => child.kill(signal) }
}
