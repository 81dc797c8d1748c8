'use strict'

// Runs the SQL of docs/recipes.md: with the fencing token a stale write is rejected, and without it
// an update is lost.

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const { join } = require('node:path')
const { test } = require('node:test')
const { promisify } = require('node:util')
const initSql = require('sql.js')
const distLock = require('../../index.js')
const { exampleWith } = require('../support/blocks.js')
const { sharedRedis } = require('../support/redis.js')

const ROOT = join(__dirname, '../..')

const redis = sharedRedis()

const addColumn = exampleWith('docs/recipes.md', 'ADD COLUMN')
const reads = exampleWith('docs/recipes.md', 'RETURNING balance')
const writes = exampleWith('docs/recipes.md', 'balance = $2')

/** A table that was in use before its token column was added. */
async function openAccounts() {
  const { Database } = await initSql()
  const database = new Database()
  database.run('CREATE TABLE accounts (id INTEGER, balance INTEGER)')
  database.run('INSERT INTO accounts VALUES (42, 0)')
  database.run(addColumn)
  return database
}

/**
 * Two holders each add 10 to a balance, and the first is paused until the second has read. Returns
 * which writes were accepted.
 */
async function addTwice(reading) {
  const database = await openAccounts()
  const read = ({ fencingToken }) => database.exec(reading, [fencingToken, 42])[0].values[0][0]
  const write = ({ fencingToken }, value) => {
    database.run(writes, [fencingToken, value, 42])
    return database.getRowsModified() === 1
  }
  const locks = distLock(`redis://127.0.0.1:${redis.port}`)

  const paused = await locks.acquire('account', { ttl: 100 })
  const seen = read(paused)
  const other = await locks.acquire('account')
  const seenByOther = read(other)
  const accepted = { paused: write(paused, seen + 10), other: write(other, seenByOther + 10) }
  await locks.close({ release: true })
  return accepted
}

test('the statements in the recipe reject the write of a paused holder', async () => {
  assert.deepEqual(await addTwice(reads), { paused: false, other: true })
})

test('if the read does not record the token, both holders write and one update is lost', async () => {
  const plain = 'SELECT balance FROM accounts WHERE $1 AND id = $2'

  assert.deepEqual(await addTwice(plain), { paused: true, other: true })
})

test('the current holder can write repeatedly', async () => {
  const database = await openAccounts()
  const locks = distLock(`redis://127.0.0.1:${redis.port}`)
  const lock = await locks.acquire('account')

  for (const balance of [1, 2]) {
    database.run(writes, [lock.fencingToken, balance, 42])
    assert.equal(database.getRowsModified(), 1)
  }
  await locks.close({ release: true })
})

test('examples/fencing.js loses an update without the token and none with it', async () => {
  const env = { ...process.env, REDIS_URL: `redis://127.0.0.1:${redis.port}` }
  const example = join(ROOT, 'examples/fencing.js')

  const { stdout } = await promisify(execFile)(process.execPath, [example], { env })

  assert.deepEqual(stdout.trim().split('\n'), [
    'without the token: 1 + 1 = 1, an update was lost',
    'with the token:    1 + 1 = 2, the stale write was rejected',
  ])
})
