// @ts-check
'use strict'

// Finds out for whom `dist-lock run` is waiting.

const { setTimeout: sleep } = require('node:timers/promises')
const { sanitize } = require('../format/sanitize.js')
const { slowServerGrace } = require('./connection.js')

/** @typedef {import('../api/manager.js').Manager} Manager */

/** Milliseconds before each read. */
const INTERVAL = 1000

/** A single read also finds no holder between two holders, or just after a stall. */
const MAX_READS = 3

/** A free lock cannot be acquired while its hash slot migrates, which is routine for a few seconds. */
const MAX_CLUSTER_READS = 10

/**
 * Describes the holder of a lock, after a second or more. Rejects once `signal` has aborted.
 *
 * @param {Manager} manager
 * @param {string} resource
 * @param {AbortSignal} signal
 * @returns {Promise<{ owner: string | null, text: string } | undefined>} `undefined` if the holder
 *   is this process, which is waiting for replica acknowledgement
 */
async function describeHolder(manager, resource, signal) {
  const maxReads = manager.source.settings().cluster ? MAX_CLUSTER_READS : MAX_READS
  for (let reads = 0; reads < maxReads; reads++) {
    await sleep(INTERVAL, undefined, { signal })
    const { holder, error } = await readHolder(manager, resource).catch((error) => ({
      holder: null,
      error,
    }))
    signal.throwIfAborted()
    if (error?.redisCode === 'WRONGTYPE') {
      return { owner: null, text: 'a key written by another program' }
    }
    if (!holder) continue
    const { id, key, owner } = holder
    if (id.startsWith(manager.clientId)) return
    const { DIST_LOCK_KEY: outerKey, DIST_LOCK_OWNER: outerOwner } = process.env
    const isNested = key === outerKey && owner === outerOwner
    const advice = isNested ? ', which is waiting for this command to exit' : ''
    return { owner, text: `${sanitize(owner || 'the holder')}${advice}` }
  }
  return { owner: null, text: 'the lock, although no holder can be read' }
}

/**
 * Connects to the servers that grant the lock, and reads its holder. With Redlock, the read can fail
 * or be retried even though the lock can be acquired, so it is limited and its error is returned.
 *
 * @param {Manager} manager
 * @param {string} resource
 * @returns {Promise<{ holder?: any, error?: import('../errors.js').LockError }>}
 */
async function readHolder({ locks, source }, resource) {
  const read = async () => ({ holder: await locks.getAcquiredLock(resource) })
  if (!source.settings().nodes) return read()
  await locks.info()
  return (await Promise.race([read().catch((error) => ({ error })), slowServerGrace()])) ?? {}
}

module.exports = { describeHolder, readHolder }
