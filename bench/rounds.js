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
 * @returns {Promise<Map<string, Record<string, number>[]>>} by contender, one sample for each round
 */
async function measure(workload, contenders, rounds) {
  /** @type {Map<string, Record<string, number>[]>} */
  const samples = new Map(contenders.map(({ id }) => [id, []]))
  const warmSessions = new Map()

  for (let round = 0; round < rounds; round++) {
    const first = round % contenders.length
    for (const contender of [...contenders.slice(first), ...contenders.slice(0, first)]) {
      try {
        const session = warmSessions.get(contender) ?? (await startSession(workload, contender))
        if (workload.warmUp && round === 0) {
          await workload.warmUp(session)
          warmSessions.set(contender, session)
        }
        const sample = await workload.measure(session, round)
        samples.get(contender.id)?.push(sample)
        if (!workload.warmUp) await session.close()
      } catch (cause) {
        throw new Error(`${contender.id} failed`, { cause })
      }
    }
  }
  for (const session of warmSessions.values()) await session.close()
  return samples
}

module.exports = { measure }
