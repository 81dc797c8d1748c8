'use strict'

// examples/postgres.js and the transaction in docs/frameworks.md, on a real PostgreSQL. Only `test:servers` runs this.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const net = require('node:net')
const path = require('node:path')
const { after, before, test } = require('node:test')
const { installPackages } = require('../../scripts/packages.js')
const { cli } = require('../support/cli.js')
const { eventually } = require('../support/outcome.js')
const { freePort, sharedRedis } = require('../support/redis.js')
const { startPostgres } = require('./server.js')

const EXAMPLES = path.join(__dirname, '../../examples')
const EXAMPLE = { file: path.join(EXAMPLES, 'postgres.js'), table: 'example_accounts' }
const MANUAL = { file: path.join(__dirname, 'manual.js'), table: 'accounts' }

const redis = sharedRedis()
let postgres, database

before(async () => {
  installPackages(EXAMPLES)
  postgres = await startPostgres()
  const { Client } = require('../../examples/node_modules/pg')
  database = new Client(postgres.url)
  await database.connect()
})

after(async () => {
  await database?.end()
  await postgres?.close()
})

function start(t, { file, args = [] }, env) {
  return cli(t, args, { DATABASE_URL: postgres.url, REDIS_URL: redis.url, ...env }, file)
}

/** Creates an empty account. A trigger records each committed write, whatever its program reports. */
function createAccount({ table }) {
  return database.query(`
    DROP TABLE IF EXISTS ${table}, writes;
    CREATE TABLE ${table} (id integer PRIMARY KEY, balance integer DEFAULT 0, fence bigint DEFAULT 0);
    INSERT INTO ${table} (id) VALUES (42);
    CREATE TABLE writes ();
    CREATE OR REPLACE FUNCTION record_write() RETURNS trigger LANGUAGE plpgsql
      AS 'BEGIN INSERT INTO writes DEFAULT VALUES; RETURN NULL; END';
    CREATE TRIGGER record AFTER UPDATE OF balance ON ${table} FOR EACH ROW EXECUTE FUNCTION record_write()`)
}

async function readAccount({ table }) {
  const sql = `SELECT balance, (SELECT count(*)::integer FROM writes) AS writes FROM ${table}`
  return (await database.query(sql)).rows[0]
}

async function isAnyoneBlocked() {
  return (await database.query('SELECT FROM pg_locks WHERE NOT granted')).rowCount > 0
}

/** Starts a program, and waits until it has paused before `statement` and its lock has expired. */
async function startPaused(t, program, statement) {
  const NODE_OPTIONS = `--require "${path.join(__dirname, 'pause.js')}"`
  const running = start(t, program, { NODE_OPTIONS, PAUSE_BEFORE: statement })
  await running.waitForOutput('paused')
  await eventually(async () => !(await redis.command('EXISTS', 'lock:account:42')), 'expiry')
  return { running, resume: () => running.child.kill('SIGCONT') }
}

/** Runs a program twice. The first pauses until the second has finished, or waits for its row. */
async function runWithPause(t, program, statement) {
  await createAccount(program)
  const { running, resume } = await startPaused(t, program, statement)

  let hasFinished = false
  const next = start(t, program).finally(() => (hasFinished = true))
  await eventually(async () => hasFinished || (await isAnyoneBlocked()), 'the next holder', 60_000)
  resume()

  const results = await Promise.all([running, next])
  return { paused: results[0], next: results[1], ...(await readAccount(program)) }
}

test('the example creates its table, also in two processes at once', async (t) => {
  for (const { code, stdout, stderr } of await Promise.all([1, 2].map(() => start(t, EXAMPLE)))) {
    assert.equal(code, 0, stderr)
    assert.match(stdout, /^20 deposits of 1 confirmed; the balance is \d+\n$/)
  }

  const { rows } = await database.query('SELECT balance FROM example_accounts')
  assert.deepEqual(rows, [{ balance: 40 }])
})

test('the example adds to a bigint balance, which pg returns as a string', async (t) => {
  await createAccount(EXAMPLE)
  await database.query('ALTER TABLE example_accounts RENAME balance TO unused')
  await database.query('ALTER TABLE example_accounts ADD balance bigint DEFAULT 9007199254740993')

  const { stdout } = await start(t, EXAMPLE)

  assert.equal(stdout, '20 deposits of 1 confirmed; the balance is 9007199254741013\n')
})

test('the example names a missing, unreachable or refusing database and exits, without its password', async (t) => {
  const port = await freePort()
  for (const [DATABASE_URL, expected] of [
    ['', /^set DATABASE_URL/],
    [
      `postgres://test:secret@127.0.0.1:${port}/test`,
      RegExp(`DATABASE_URL.*ECONNREFUSED.*${port}`),
    ],
    [postgres.url.replace('test@', 'test:secret@') + '_none', /DATABASE_URL.*"postgres_none"/],
    [postgres.url.replace('test@', 'other@'), /DATABASE_URL.*password/],
    ['postgres://test:secret@127.0.0.1:port/test', /DATABASE_URL.*Invalid URL/],
  ]) {
    const { code, stderr } = await start(t, EXAMPLE, { DATABASE_URL })

    assert.equal(code, 1)
    assert.match(stderr, expected)
    assert.doesNotMatch(stderr, /secret|\n./)
  }
})

for (const [title, program] of Object.entries({ 'the example': EXAMPLE, 'the manual': MANUAL })) {
  test(`${title} loses no deposit of two concurrent processes`, async (t) => {
    await createAccount(program)

    await Promise.all([1, 2].map(() => start(t, program)))

    assert.deepEqual(await readAccount(program), { balance: 40, writes: 40 })
  })

  for (const statement of ['BEGIN', 'COMMIT']) {
    test(`${title} loses no deposit if a holder pauses beyond its TTL before ${statement}`, async (t) => {
      const { paused, next, balance, writes } = await runWithPause(t, program, statement)

      assert.equal(balance, writes)
      assert.match(paused.stderr, /lock 'account:42' was lost/)
      assert.match(next.stdout, /^20 deposits/, next.stderr)
    })
  }

  test(`${title} commits nothing if a later holder has recorded its token`, async (t) => {
    await createAccount(program)
    await database.query(`UPDATE ${program.table} SET fence = ${Number.MAX_SAFE_INTEGER}`)

    const { stdout } = await start(t, program)

    assert.match(stdout, /^0 deposits/)
    assert.deepEqual(await readAccount(program), { balance: 0, writes: 0 })
  })

  test(`${title} rolls back if its lock has expired, even without a later holder`, async (t) => {
    await createAccount(program)
    const { running, resume } = await startPaused(t, program, 'BEGIN')

    resume()

    const { stdout } = await running
    const { writes } = await readAccount(program)
    assert.ok(writes < 20)
    assert.match(stdout, RegExp(`^${writes} deposits`, 'm'))
  })

  test(`${title} sends no timeout when it connects, which PgBouncer would refuse`, async (t) => {
    const startups = []
    const server = net.createServer((socket) =>
      socket.once('data', (message) => (startups.push(String(message)), socket.destroy())),
    )
    t.after(() => server.close())
    await once(server.listen(0, '127.0.0.1'), 'listening')

    await start(t, program, {
      DATABASE_URL: `postgres://test@127.0.0.1:${server.address().port}/db`,
    })

    assert.match(startups[0], /database\0db/)
    assert.doesNotMatch(startups[0], /timeout/)
  })

  test(`${title} lets PostgreSQL end a paused transaction's session, and survives that`, async (t) => {
    await createAccount(program)
    const { running, resume } = await startPaused(t, program, 'COMMIT')

    const paused = `SELECT FROM pg_stat_activity WHERE state = 'idle in transaction'`
    await eventually(
      async () => (await database.query(paused)).rowCount === 0,
      'the timeout',
      60_000,
    )
    resume()

    const { stdout, stderr } = await running
    const { balance, writes } = await readAccount(program)
    assert.match(stdout, RegExp(`^${writes} deposits of 1 confirmed`, 'm'), stderr)
    assert.equal(balance, writes)
  })
}

test('with an unfenced read and write, a pause before COMMIT loses a deposit', async (t) => {
  const { balance, writes } = await runWithPause(t, { ...MANUAL, args: ['unfenced'] }, 'COMMIT')

  assert.ok(balance < writes, `the balance is ${balance} after ${writes} deposits`)
})
