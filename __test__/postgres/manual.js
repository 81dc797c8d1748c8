'use strict'

// Makes 20 concurrent deposits with the blocks of docs/frameworks.md and the SQL of docs/recipes.md. With the argument
// `unfenced`, the deposits ignore the fencing token.

const pg = require('../../examples/node_modules/pg')
const distLock = require('../..')
const { evaluate, exampleWith, withLongTimeout } = require('../support/blocks.js')

const PAGE = 'docs/frameworks.md'
const READ = exampleWith('docs/recipes.md', 'RETURNING balance')
const WRITE = exampleWith('docs/recipes.md', 'balance = $2')

async function fencedDeposit(client, id, amount, token) {
  const { rows } = await client.query(READ, [token, id])
  if (rows.length === 0) throw new Error('fenced off')
  const { rowCount } = await client.query(WRITE, [token, rows[0].balance + amount, id])
  if (rowCount === 0) throw new Error('fenced off')
}

async function unfencedDeposit(client, id, amount) {
  const { rows } = await client.query('SELECT balance FROM accounts WHERE id = $1', [id])
  await client.query('UPDATE accounts SET balance = $1 WHERE id = $2', [
    rows[0].balance + amount,
    id,
  ])
}

async function main() {
  // The page's pool reads its address from the environment.
  const { hostname, port, username, pathname } = new URL(process.env.DATABASE_URL)
  const address = {
    PGHOST: hostname,
    PGPORT: port,
    PGUSER: username,
    PGDATABASE: pathname.slice(1),
  }
  Object.assign(process.env, address)
  const pool = await evaluate(`${exampleWith(PAGE, 'new pg.Pool')}\nreturn pool`, { pg })
  const locks = withLongTimeout(distLock(process.env.REDIS_URL, { ttl: 3000 }))
  const deposit = process.argv[2] === 'unfenced' ? unfencedDeposit : fencedDeposit

  const block = exampleWith(PAGE, 'COMMIT')
  const depositOne = () =>
    evaluate(block, { locks, pool, id: 42, amount: 1, fencedDeposit: deposit })
  const results = await Promise.allSettled(Array.from({ length: 20 }, depositOne))

  await pool.end()
  for (const { reason } of results) if (reason) console.error(reason.message)
  console.log(`${results.filter(({ reason }) => !reason).length} deposits of 1 confirmed`)
}

main()
