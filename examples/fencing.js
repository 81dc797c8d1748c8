'use strict'

// A holder pauses until its lock has expired, then resumes and writes. No lock can prevent that write,
// but the resource can reject it if reads and writes carry the fencing token.
//
// Run `npm install` in the repository first. Uses the Redis at REDIS_URL.

const { createClient } = require('redis-5') // in your project: require('redis')
const distLock = require('../index.js') // in your project: require('dist-lock')

/**
 * A fenced read or write. ARGV[1] is the token, and ARGV[2] an optional new value. Returns null if a larger
 * token has been seen. Otherwise records the token and returns the current value.
 */
const GUARDED = `
  if tonumber(redis.call('HGET', KEYS[1], 'token') or 0) > tonumber(ARGV[1]) then return false end
  redis.call('HSET', KEYS[1], 'token', ARGV[1])
  if ARGV[2] then redis.call('HSET', KEYS[1], 'value', ARGV[2]) end
  return redis.call('HGET', KEYS[1], 'value') or ''
`

/** Two workers add 1 to a counter, and the first is paused between reading and writing. */
async function addTwice(redis, locks, counter, access) {
  await redis.del(counter)
  const read = async (lock) => Number(await access(counter, lock))
  const write = (lock, value) => access(counter, lock, String(value))

  const paused = await locks.acquire(counter, { ttl: 200 })
  const seen = await read(paused)
  // The first worker pauses here, for example during garbage collection.

  const other = await locks.acquire(counter)
  const seenByOther = await read(other)
  // The paused worker resumes. Checking `paused.state` would reveal the loss, but the pause could
  // also come right after that check.
  const isRefused = (await write(paused, seen + 1)) === null
  await write(other, seenByOther + 1)
  await other.release()

  if (isRefused) {
    const again = await locks.acquire(counter)
    await write(again, (await read(again)) + 1)
    await again.release()
  }
  return Number(await redis.hGet(counter, 'value'))
}

async function main() {
  const url = process.env.REDIS_URL || 'redis://localhost:6379'
  const redis = await createClient({ url }).connect()
  const locks = distLock(url)

  const unguarded = (key, _lock, value) =>
    value === undefined ? redis.hGet(key, 'value') : redis.hSet(key, 'value', value)
  const guarded = (key, { fencingToken }, ...value) => {
    if (!fencingToken) throw new Error('this Redis deployment has no fencing tokens')
    return redis.eval(GUARDED, { keys: [key], arguments: [String(fencingToken), ...value] })
  }
  const without = await addTwice(redis, locks, 'counter:unguarded', unguarded)
  console.log(`without the token: 1 + 1 = ${without}, an update was lost`)
  const withToken = await addTwice(redis, locks, 'counter:guarded', guarded)
  console.log(`with the token:    1 + 1 = ${withToken}, the stale write was rejected`)

  await redis.del(['counter:unguarded', 'counter:guarded'])
  await redis.close()
  await locks.close()
  if (without !== 1 || withToken !== 2) process.exitCode = 1
}

main()
