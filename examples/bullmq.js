'use strict'

// BullMQ workers that run jobs in parallel, but never two for the same customer. A job whose customer is
// busy is delayed, which frees its worker for another job. A producer may also take the lock itself, and
// pass it on with the job.
//
// Run `npm install` in this directory first. Uses the Redis at REDIS_URL; BullMQ needs Redis 5 or newer.

const { DelayedError, Queue, Worker } = require('bullmq')
const Redis = require('ioredis')
const distLock = require('../index.js') // in your project: require('dist-lock')

const url = process.env.REDIS_URL || 'redis://localhost:6379'
const NAME = `invoices-${process.pid}`

/** Holds the lock of the job's customer while `work` runs. Losing the lock fails the job. */
function oneAtATime(locks, work) {
  return (job, token) => {
    const attempt = (adopt) => {
      const options = { owner: `job ${job.id}`, ifAvailable: true, adopt }
      return locks.request(`customer:${job.data.customer}`, options, async (lock) => {
        if (lock) return work(job, lock.signal, { isAdopted: adopt !== undefined })
        // An id can be adopted only once, so a redelivered job takes the lock normally.
        if (adopt) return attempt(undefined)
        await job.moveToDelayed(Date.now() + 1000, token)
        throw new DelayedError()
      })
    }
    return attempt(job.data.lockId)
  }
}

/** Adds a job that inherits its customer's lock. Returns `false` if the customer is busy. */
async function addWithLock(locks, queue, customer) {
  const name = `customer:${customer}`
  const lock = await locks.acquire(name, { minHold: 60_000, timeout: 0 })
  if (!lock) return false
  // `minHold` keeps the lock busy for the worker, even if this process shuts down.
  await lock.release()
  try {
    return await queue.add('export', { customer, lockId: lock.id }, { attempts: 2 })
  } catch (error) {
    // Frees the lock, unless a worker received the job after all and has adopted it.
    await locks.request(name, { adopt: lock.id, ifAvailable: true }, () => {})
    throw error
  }
}

function allCompleted(workers, count) {
  return new Promise((resolve, reject) => {
    for (const worker of workers) {
      worker.on('completed', () => --count === 0 && resolve())
      worker.on('failed', (job, error) => job.finishedOn && reject(error))
    }
  })
}

async function main() {
  // BullMQ requires this option for its workers' connections. dist-lock opens its own.
  const connection = new Redis(url, { maxRetriesPerRequest: null })
  const locks = distLock(connection)
  const queue = new Queue(NAME, { connection })

  const busy = new Map()
  let most = 0
  let mostOfOne = 0
  const work = async ({ name, attemptsMade, data: { customer } }, signal, { isAdopted }) => {
    if (name === 'export') {
      console.log(
        `export, delivery ${attemptsMade + 1}: lock ${isAdopted ? 'adopted' : 'acquired'}`,
      )
      if (attemptsMade === 0) throw new Error('a failure, so that the job is delivered again')
    }
    busy.set(customer, (busy.get(customer) ?? 0) + 1)
    most = Math.max(
      most,
      [...busy.values()].reduce((sum, count) => sum + count),
    )
    mostOfOne = Math.max(mostOfOne, busy.get(customer))
    await new Promise((resolve) => setTimeout(resolve, 20))
    busy.set(customer, busy.get(customer) - 1)
  }
  const workers = [1, 2].map(
    () => new Worker(NAME, oneAtATime(locks, work), { connection, concurrency: 4 }),
  )

  const customers = ['ada', 'bob', 'eve']
  const jobs = Array.from({ length: 15 }, (_, index) => ({
    name: 'invoice',
    data: { customer: customers[index % customers.length] },
  }))
  await queue.addBulk(jobs)
  await allCompleted(workers, jobs.length)
  console.log(`${jobs.length} jobs, up to ${most} at once, ${mostOfOne} at a time for one customer`)

  await Promise.all([allCompleted(workers, 1), addWithLock(locks, queue, 'zoe')])

  await Promise.all(workers.map((worker) => worker.close()))
  await queue.obliterate({ force: true })
  await queue.close()
  await locks.close()
  await connection.quit()
  if (mostOfOne !== 1) process.exitCode = 1
}

main()
