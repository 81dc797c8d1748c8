'use strict'

const assert = require('node:assert/strict')
const { spawn } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { before, describe, test } = require('node:test')
const { freePort, startRedis } = require('../support/redis.js')

const EXAMPLES = path.join(__dirname, '../../examples')

/** Starts an example. `ended()` resolves with its exit code and output. */
function start(args, env) {
  const [file, ...rest] = args
  const child = spawn(process.execPath, [path.join(EXAMPLES, file), ...rest], {
    env: { ...process.env, ...env },
  })
  let output = ''
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (text) => (output += text))
  const closed = once(child, 'close')
  const ended = async () => ({ code: (await closed)[0], output })
  return { child, ended, output: () => output }
}

function run(args, env) {
  return start(args, env).ended()
}

/** Parses the demo's two results: the increments made, and the counter's final value. */
function results(output) {
  const lines = output.matchAll(/ ([\d,]+) increments, .* is at ([\d,]+): (.+)\.$/gm)
  const number = (text) => Number(text.replaceAll(',', ''))
  return [...lines].map(([, made, counted, fate]) => ({
    made: number(made),
    counted: number(counted),
    fate,
  }))
}

async function until(condition) {
  while (!(await condition())) await new Promise((resolve) => setTimeout(resolve, 10))
}

describe('the OpenTelemetry example', () => {
  let spans, metrics

  before(async () => {
    const { code, output } = await run(['opentelemetry.js'], { REDIS_URL: 'memory:' })
    assert.equal(code, 0, output)
    const rows = (table) => table.split('\n').map((line) => line.split(/ +/))
    const [spanRows, metricRows] = output.trim().split('\n\n').map(rows)
    spans = spanRows.map(([name, owner, outcome, seconds, , type]) => ({
      name,
      owner,
      outcome,
      seconds: Number(seconds),
      type,
    }))
    metrics = metricRows.map(([name, count, , sum, unit]) => ({
      name,
      count,
      sum: Number(sum),
      unit,
    }))
  })

  test('ends a span for every wait and hold, also after extend(1)', () => {
    assert.deepEqual(
      spans.map(({ name, owner, outcome }) => `${name} ${owner} ${outcome}`).sort(),
      [
        'lock.acquire ada granted',
        'lock.acquire bob granted',
        'lock.acquire eve taken',
        'lock.acquire joe granted',
        'lock.acquire kim failed',
        'lock.hold ada released',
        'lock.hold ada released',
        'lock.hold bob lost',
        'lock.hold joe released', // by extend(1)
      ],
    )
  })

  test('sets error.type on failed spans only', () => {
    const types = spans.filter(({ type }) => type).map(({ owner, type }) => `${owner} ${type}`)

    assert.deepEqual(types.sort(), ['bob ERR_LOCK_LOST', 'kim TimeoutError'])
  })

  test('counts waits, holds and losses', () => {
    assert.deepEqual(
      metrics.map(({ name, count }) => `${name} ${count}`),
      ['lock.wait 4', 'lock.hold 2', 'lock.lost 1', 'lock.waiting 0', 'lock.held 0'],
    )
  })

  test('records durations in seconds', () => {
    // Bob waits while Ada holds the lock for 50 ms.
    const [wait, hold] = metrics
    const span = spans.find(({ name, owner }) => name === 'lock.hold' && owner === 'ada')

    assert.deepEqual([wait.unit, hold.unit], ['s', 's'])
    for (const seconds of [wait.sum, hold.sum, span.seconds]) {
      assert.ok(seconds > 0.04 && seconds < 40, `${seconds} s`)
    }
  })
})

test('the demo loses updates without a lock and none with it, on a server of its own', async () => {
  // Redis 7.2 and newer exit if they inherit a locale that is not installed.
  const { code, output } = await run(['demo.js', '--short'], { LANG: 'xx_XX.UTF-8' })

  const [without, guarded] = results(output)
  assert.match(output, /a private (redis|valkey)-server/)
  assert.ok(without.counted < without.made, output)
  assert.ok(guarded.made > 10, output)
  assert.deepEqual(guarded, {
    made: guarded.made,
    counted: guarded.made,
    fate: 'none lost',
  })
  for (const name of ['v3-1', 'v3-2', 'v3-3', 'v2-1', 'v2-2', 'v2-3']) {
    // A version 2 process may get hardly any turns in such a short run.
    assert.match(output, new RegExp(`${name}  █* +[\\d,]+, longest wait \\d+ ms`))
  }
  assert.equal(code, 0)
})

test('the demo runs without a server and reports that', async () => {
  const { code, output } = await run(['demo.js', '--short'], { REDIS_URL: 'memory:' })

  const [without, guarded] = results(output)
  assert.match(output, /Without Redis \(selected by REDIS_URL\)/)
  assert.ok(without.counted < without.made, output)
  assert.equal(guarded.fate, 'none lost')
  assert.equal(code, 0)
})

test('the demo runs in memory where there is no redis-server', async (t) => {
  const missing = path.join(temporaryDirectory(t), 'redis-server')

  const running = start(['demo.js', '--short'], { REDIS_SERVER: missing })
  await until(() => running.output().includes('redis-server is not installed'))
  running.child.kill()

  assert.match((await running.ended()).output, /Six threads/)
})

test("the demo finishes if a worker's exit overtakes its last message, as on Windows", async (t) => {
  const preload = path.join(temporaryDirectory(t), 'preload.js')
  fs.writeFileSync(preload, `(${holdBackDone})()`)

  const { code, output } = await run(['demo.js', '--short'], {
    NODE_OPTIONS: `--require=${preload}`,
  })

  assert.equal(code, 0, output)
})

/** Delivers each child's message `done` only after its `exit` event. */
function holdBackDone() {
  const { prototype } = require('node:child_process').ChildProcess
  const { emit } = prototype
  prototype.emit = function (name, ...values) {
    if (name !== 'message' || values[0] !== 'done' || this.exitCode !== null) {
      return emit.call(this, name, ...values)
    }
    this.once('exit', () => emit.call(this, name, ...values))
  }
}

test('the demo fails when an update is lost', async (t) => {
  const broken = path.join(temporaryDirectory(t), 'broken.js')
  const guards = path.join(EXAMPLES, 'demo/guards.js')
  fs.writeFileSync(
    broken,
    `const { guards } = require(${JSON.stringify(guards)}); guards.version3 = guards.nothing`,
  )

  const { code, output } = await run(['demo.js', '--short'], {
    NODE_OPTIONS: `--require=${broken}`,
    REDIS_URL: 'memory:',
  })

  assert.match(results(output)[1].fate, /\d lost/)
  assert.equal(code, 1)
})

test('the demo reports an unreachable Redis', async () => {
  const { code, output } = await run(['demo.js'], {
    REDIS_URL: `redis://127.0.0.1:${await freePort()}`,
  })

  assert.match(output, /^\nThe demo failed: .+ECONNREFUSED.+\n$/)
  assert.equal(code, 1)
})

test('an interrupted demo on the Redis at REDIS_URL leaves no key and no process behind', async (t) => {
  const redis = await startRedis(t)
  const running = start(['demo.js'], { REDIS_URL: redis.url })
  await until(() => running.output().includes('after 1 s'))
  assert.notDeepEqual(await ownKeys(redis), [])

  running.child.kill('SIGINT')
  const { code, output } = await running.ended()

  assert.ok(output.includes(`Redis at 127.0.0.1:${redis.port}`), output)
  assert.match(output, /Interrupted\.\n$/)
  assert.equal(code, 130)
  assert.deepEqual(await ownKeys(redis), [])
  // Eventually the only connection left is the one that sends CLIENT LIST.
  await until(async () => (await redis.command('CLIENT', 'LIST')).trim().split('\n').length === 1)
})

function ownKeys(redis) {
  return redis.command('KEYS', 'dist-lock-demo:*')
}

function temporaryDirectory(t) {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-examples-'))
  t.after(() => fs.rmSync(directory, { recursive: true, force: true }))
  return directory
}
