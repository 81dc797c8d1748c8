// @ts-check
'use strict'

const { startSession } = require('./session.js')

/** @typedef {{ id: string, name: string, checkout?: string }} Participant */

/**
 * Measures each contender once per round. The order rotates, so that none is always first.
 *
 * @param {import('./workloads.js').Workload} workload
 * @param {Participant[]} contenders
 * @param {number} rounds
 * @param {number} seed   of the first round; each further round has the next integer
 * @returns {Promise<Map<string, Record<string, number>[]>>} by contender, one sample for each round
 */
async function measure(workload, contenders, rounds, seed) {
  /** @type {Map<string, Record<string, number>[]>} */
  const samples = new Map(contenders.map(({ id }) => [id, []]))
  const kept = new Map()

  for (let round = 0; round < rounds; round++) {
    const first = round % contenders.length
    for (const contender of [...contenders.slice(first), ...contenders.slice(0, first)]) {
      try {
        const session = kept.get(contender) ?? (await startWarmSession(workload, contender))
        const sample = await workload.measure(session, seed + round)
        samples.get(contender.id)?.push(sample)
        if (workload.reusesProcesses) kept.set(contender, session)
        else await session.close()
      } catch (cause) {
        throw new Error(`${contender.id} failed`, { cause })
      }
    }
  }
  for (const session of kept.values()) await session.close()
  return samples
}

/**
 * @param {import('./workloads.js').Workload} workload
 * @param {Participant} contender
 */
async function startWarmSession(workload, contender) {
  const session = await startSession(workload, contender)
  await workload.warmUp?.(session)
  return session
}

module.exports = { measure }
