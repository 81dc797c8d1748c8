'use strict'

// Smoke tests for Bun and Deno, skipped unless they are on the PATH. `npm run test:platforms bun deno`
// puts them there. See docs/installation.md.

const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { beforeEach, describe, test } = require('node:test')
const distLock = require('../..')
const { isOnPath } = require('../../scripts/programs.js')
const { runChild } = require('../support/child.js')
const {
  countEarlyHolders,
  countHandoffsPerTurn,
  countLossesAtExit,
} = require('../support/handoffs.js')
const { certificates, sharedRedis } = require('../support/redis.js')
const { queued } = require('../support/queue.js')

const EVALUATORS = {
  // Node is the reference for the other runtimes.
  node: [process.execPath, '--eval'],
  bun: ['bun', '--eval'],
  deno: ['deno', 'eval', '--ext=cjs'],
}

const redis = sharedRedis({ tls: true })
beforeEach(() => redis.command('FLUSHALL'))

for (const [runtime, evaluator] of Object.entries(EVALUATORS)) {
  describe(`on ${runtime}`, { skip: isMissing(evaluator[0]) }, () => {
    const start = (t, main, data) => runChild(t, { url: redis.url, ...data }, main, [], evaluator)

    async function run(t, main, data) {
      const { code, messages, errors } = await start(t, main, data)
      assert.deepEqual({ code, errors }, { code: 0, errors: '' })
      return messages
    }

    test('a lock is acquired, excludes others, and is extended and released', async (t) => {
      const output = await run(t, async ({ distLock, send, url }) => {
        const locks = distLock(url)
        const lock = await locks.acquire('a', 'ada')
        send(lock.owner, await locks.acquire('a', { timeout: 0 }), await lock.extend(5000))
        send(await lock.release(), await lock.release())
      })

      assert.deepEqual(output, [
        ['ada', false, true],
        [true, false],
      ])
    })

    test('the callback API of version 2 works', async (t) => {
      const output = await run(t, ({ distLock, send, url }) => {
        distLock(url).acquire('a', 'ada', (error, lock) => {
          lock.release((error, released) => send(lock.owner, error, released))
        })
      })

      assert.deepEqual(output, [['ada', null, true]])
    })

    test('reloading the package returns the same export', async (t) => {
      const output = await run(t, ({ distLock, send }) => {
        for (const file of Object.keys(require.cache)) delete require.cache[file]
        send(require('./index.js') === distLock)
      })

      assert.deepEqual(output, [[true]])
    })

    test('a lock is handed off to a Node process and back', async (t) => {
      const child = start(t, async ({ distLock, send, until, url }) => {
        const locks = distLock(url)
        const lock = await locks.acquire('a')
        send('acquired')
        await until(async () => (await locks.query()).pending.length === 1)
        await lock.release()
        await locks.request('a', () => send('acquired again'))
      })
      await child.waitFor('acquired')

      const lock = await distLock(redis.url).acquire('a')
      await queued(redis, 1)
      await lock.release()

      await child.waitFor('acquired again')
      assert.equal((await child).code, 0)
    })

    test('the next holder starts after the code that follows a release', async (t) => {
      assert.deepEqual(await run(t, countEarlyHolders), [[0]])
    })

    test('a backlog of handoffs yields to the event loop', async (t) => {
      const [[most]] = await run(t, countHandoffsPerTurn)

      assert.ok(most <= 128, `${most} handoffs in one turn`)
    })

    test('losses beyond one batch are reported before the process exits', async (t) => {
      assert.deepEqual(await run(t, countLossesAtExit), [[300]])
    })

    test('a lock is renewed while the event loop is blocked', async (t) => {
      const output = await run(t, async ({ distLock, send, url }) => {
        const locks = distLock(url)
        const lock = await locks.acquire('a', { ttl: 1000, autoExtend: true })
        const end = Date.now() + 3000
        while (Date.now() < end);
        send(lock.state, await locks.acquire('a', { timeout: 0 }), await lock.release())
      })

      assert.deepEqual(output, [['held', false, true]])
    })

    test('TLS works with a trusted server and rejects an untrusted one', async (t) => {
      const program = async ({ distLock, send, port, ca }) => {
        const settings = { host: '127.0.0.1', port, tls: { ca } }
        const trusting = distLock(settings)
        send(await (await trusting.acquire('a')).release())
        const strict = distLock({ ...settings, tls: true }, { connectTimeout: 5000 })
        send(await strict.acquire('a').catch(({ code }) => code))
      }
      const output = await run(t, program, { port: redis.tlsPort, ca: certificates().ca.cert })

      assert.deepEqual(output, [[true], ['ERR_LOCK_UNREACHABLE']])
    })

    test('a client of ioredis or redis can be passed', async (t) => {
      const output = await run(t, async ({ distLock, send, url }) => {
        const Redis = require('ioredis-5')
        const { createClient } = require('redis-5')
        const client = new Redis(url)
        for (const each of [client, createClient({ url })]) {
          send(await (await distLock(each).acquire('a')).release())
        }
        client.disconnect()
      })

      assert.deepEqual(output, [[true], [true]])
    })

    test('a worker thread waits for a lock of the main thread', async (t) => {
      const output = await run(t, async ({ distLock, send, thread, url }) => {
        const lock = await distLock(url).acquire('a')
        const worker = thread({ url }, async ({ distLock, send, url }) => {
          const locks = distLock(url)
          send('taken', await locks.acquire('a', { timeout: 0 }))
          send('acquired', (await locks.acquire('a', 'worker')).owner)
        })
        send(...(await worker.waitFor('taken')))
        await lock.release()
        send(...(await worker.waitFor('acquired')))
        send(await worker.ended)
      })

      assert.deepEqual(output, [['taken', false], ['acquired', 'worker'], [0]])
    })
  })
}

test('Deno needs four permissions, but not network access', { skip: isMissing('deno') }, (t) => {
  const file = path.join(fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-deno-')), 'program.cjs')
  t.after(() => fs.rmSync(path.dirname(file), { recursive: true }))
  const locks = `require(${JSON.stringify(path.join(__dirname, '../..'))})('${redis.url}')`
  fs.writeFileSync(file, `${locks}.acquire('a').then((lock) => lock.release()).then(console.log)`)

  const permissions = ['--allow-env', '--allow-ffi', '--allow-read', '--allow-sys', '--no-prompt']
  const output = execFileSync('deno', ['run', ...permissions, file], { encoding: 'utf8' })

  assert.equal(output, 'true\n')
})

function isMissing(program) {
  return !isOnPath(program) && `${program} is not on the PATH`
}

test('locks work under the Node permission model without network permission', async (t) => {
  const flag = ['--permission', '--experimental-permission'].find((name) =>
    process.allowedNodeEnvironmentFlags.has(name),
  )
  if (!flag) return t.skip('this Node has no permissions')
  const main = async ({ distLock, send, url }) => {
    const locks = distLock(url)
    for (const name of ['a', 'b']) send(await (await locks.acquire(name)).release())
  }

  const flags = [flag, '--allow-addons', '--allow-fs-read=*']
  const { messages, errors } = await runChild(t, { url: redis.url }, main, flags)

  assert.deepEqual(messages, [[true], [true]], errors)
})
