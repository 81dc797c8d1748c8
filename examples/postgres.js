// @ts-check
'use strict'

// Twenty concurrent deposits to one account in PostgreSQL. The lock surrounds each transaction, and the
// fencing token keeps a paused holder from overwriting a later one. See ../docs/frameworks.md.
//
// This shows the order and the token for work that also reaches outside the database. These deposits alone
// need no distributed lock: a row lock is simpler, and ends with the transaction.
//
// Run `npm install` in this directory first. Uses the Redis at REDIS_URL, and creates the table
// `example_accounts` in the database at DATABASE_URL.

const pg = require('pg')
const distLock = require('../index.js') // in your project: require('dist-lock')

/**
 * Take the lock, then the connection, and commit before the callback returns. If this rejects because the
 * lock was lost, the transaction may still have committed, so do not simply retry.
 *
 * @param {distLock.DistLock} locks
 * @param {pg.Pool} pool
 * @param {number} id
 * @param {number} amount
 */
function deposit(locks, pool, id, amount) {
  return locks.request(`account:${id}`, { ttl: 10000, timeout: 20000 }, async (lock) => {
    if (!lock.fencingToken) throw new Error('this Redis deployment has no fencing tokens')
    const client = await pool.connect()
    try {
      await client.query('BEGIN')
      // Limits how long a paused transaction blocks the next holder. PgBouncer refuses it as an option of the pool.
      await client.query("SET LOCAL idle_in_transaction_session_timeout = '20s'")
      await fencedDeposit(client, id, amount, lock.fencingToken)
      lock.signal.throwIfAborted()
      await client.query('COMMIT')
    } catch (error) {
      await client.query('ROLLBACK').catch(() => {}) // fails if the connection was lost
      throw error
    } finally {
      client.release()
    }
  })
}

/**
 * Reads and writes the balance. Both statements record the token, and miss the row if it has a larger one.
 *
 * @param {pg.PoolClient} client
 * @param {number} id
 * @param {number} amount
 * @param {number} token
 */
async function fencedDeposit(client, id, amount, token) {
  const refused = () => new Error(`account ${id} does not exist, or a later holder has used it`)
  const read = await client.query(
    'UPDATE example_accounts SET fence = $1 WHERE id = $2 AND fence <= $1 RETURNING balance',
    [token, id],
  )
  if (read.rowCount === 0) throw refused()
  // pg returns `bigint` and `numeric` as strings, which `+` would concatenate. BigInt refuses decimals.
  const balance = BigInt(read.rows[0].balance) + BigInt(amount)
  const written = await client.query(
    'UPDATE example_accounts SET fence = $1, balance = $2 WHERE id = $3 AND fence <= $1',
    [token, balance, id],
  )
  if (written.rowCount === 0) throw refused()
}

/** @param {string | undefined} connectionString */
async function openPool(connectionString) {
  if (!connectionString) {
    throw new Error(
      'set DATABASE_URL to a database, such as postgres://user:password@localhost/test',
    )
  }
  const pool = new pg.Pool({ connectionString, connectionTimeoutMillis: 10000 })
  // Without these listeners, a transaction's timeout or a lost connection would crash the process.
  pool.on('connect', (/** @type {pg.PoolClient} */ client) => client.on('error', report))
  pool.on('error', report)
  try {
    await pool.query('SELECT 1')
  } catch (cause) {
    throw new Error(`cannot connect to the database at DATABASE_URL: ${describe(cause)}`)
  }
  return pool
}

const SCHEMA = `
  CREATE TABLE IF NOT EXISTS example_accounts (
    id integer PRIMARY KEY,
    balance integer NOT NULL DEFAULT 0,
    fence bigint NOT NULL DEFAULT 0
  );
  INSERT INTO example_accounts (id) VALUES (42) ON CONFLICT DO NOTHING
`

async function main() {
  const locks = distLock(process.env.REDIS_URL || 'redis://localhost:6379')
  const pool = await openPool(process.env.DATABASE_URL)
  try {
    await locks.request('example_accounts:schema', { timeout: 10000 }, () => pool.query(SCHEMA))

    let confirmed = 0
    const depositOne = () => deposit(locks, pool, 42, 1).then(() => confirmed++, report)
    await Promise.all(Array.from({ length: 20 }, depositOne))

    const { rows } = await pool.query('SELECT balance FROM example_accounts WHERE id = 42')
    console.log(`${confirmed} deposits of 1 confirmed; the balance is ${rows[0].balance}`)
  } finally {
    await locks.close()
    await pool.end()
  }
}

/**
 * If a host has several addresses, Node reports a failed connection as an `AggregateError` without a message.
 *
 * @param {any} error
 * @returns {string}
 */
function describe(error) {
  return error.message || error.errors.map(describe).join(', ')
}

/** @param {unknown} error */
function report(error) {
  console.error(describe(error))
  process.exitCode = 1
}

main().catch((error) => {
  report(error)
  process.exit() // Without a password, pg leaves its connection open.
})
