'use strict'

// Controls the stages of a `SENTINEL FAILOVER`.

const { until } = require('./sentinels.js')

/**
 * Waits until the replica of `group` can be promoted, and until this many `processes` have each
 * subscribed to this many `channels` of the leader.
 */
async function prepareFailover(group, { processes = 1, channels = 3 }) {
  const [leader] = group.sentinels
  const [primary, replica] = group.servers
  const clients = () => leader.command('CLIENT', 'LIST')
  await until(async () => (await clients()).split(` sub=${channels} `).length > processes)
  // A replica that has synced without a disk receives writes only after its first acknowledgement.
  await primary.command('SET', 'replicated', 1)
  await until(() => replica.command('EXISTS', 'replicated'))
  await until(async () =>
    /link-status,ok/.test(await leader.command('SENTINEL', 'REPLICAS', group.name)),
  )
  // The leader aborts if the replica's last INFO is three periods old. With the short period of `startSentinels`, a
  // stall is enough for that. During a failover, it sends INFO every second anyway.
  await leader.command('SENTINEL', 'DEBUG', 'INFO-PERIOD', 10_000).catch(() => {})

  const events = new Set()
  await group.watch(({ event }) => events.add(event))
  const published = (event) => until(() => events.has(event))
  /**
   * Resolves once the leader has queued `REPLICAOF NO ONE`. It may not have sent the command yet, so
   * wait for the replica's `ROLE` before you kill the leader.
   */
  const beginFailover = async () => {
    await until(() => leader.command('SENTINEL', 'FAILOVER', group.name).catch(() => false))
    await published('+failover-state-wait-promotion')
  }
  return { group, leader, primary, replica, published, beginFailover }
}

/** Keeps a failover from progressing, until it times out. */
const refusePromotion = (replica) =>
  replica.command('ACL', 'SETUSER', 'default', '-slaveof', '-replicaof')

module.exports = { prepareFailover, refusePromotion }
