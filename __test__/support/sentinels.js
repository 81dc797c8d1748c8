'use strict'

const { setTimeout: sleep } = require('node:timers/promises')
const { startRedis } = require('./redis.js')

/** The sentinels' name for the primary. */
const NAME = 'mymaster'

/**
 * Starts a primary, its replicas, and sentinels that watch them.
 *
 *     const sentinels = await startSentinels(t)
 *     const locks = distLock(sentinels.url)
 *     …
 *     await sentinels.failover()
 *
 * @param {{ after(fn: () => unknown): void }} [t] stops all of them when it ends
 * @param {object} [options]
 * @param {number} [options.replicas]
 * @param {number} [options.sentinels]
 * @param {number} [options.downAfter] `down-after-milliseconds`
 * @param {object} [options.server] options of `startRedis` for primary and replicas
 * @param {object} [options.sentinel] options of `startRedis` for the sentinels
 * @param {string} [options.masterauth] the password of `server`
 * @returns {Promise<Sentinels>} once the sentinels know all servers and each other
 */
async function startSentinels(t, options = {}) {
  const { replicas = 1, sentinels: count = 3, downAfter = 400, server = {}, masterauth } = options
  const started = new Sentinels()
  t?.after(() => started.close())

  const auth = masterauth ? ['--masterauth', masterauth] : []
  const args = [...auth, ...(server.args ?? [])]
  // Sentinel persists each server's role in its config file, so that the role survives a restart.
  const config = '# a primary'
  const primary = await startRedis(undefined, { ...server, args, config })
  started.servers.push(primary)
  for (let number = 0; number < replicas; number++) {
    const config = `replicaof 127.0.0.1 ${primary.port}`
    const replica = await startRedis(undefined, { ...server, args, config })
    started.servers.push(replica)
    await until(async () => /master_link_status:up/.test(await replica.command('INFO')))
  }

  const port = server.tls ? primary.tlsPort : primary.port
  const watches = [
    `sentinel monitor ${NAME} 127.0.0.1 ${port} ${Math.floor(count / 2) + 1}`,
    `sentinel down-after-milliseconds ${NAME} ${downAfter}`,
    `sentinel failover-timeout ${NAME} 2000`,
    ...(masterauth ? [`sentinel auth-pass ${NAME} ${masterauth}`] : []),
  ]
  for (let number = 0; number < count; number++) {
    const sentinel = { args: ['--sentinel'], ...options.sentinel, config: watches.join('\n') }
    started.sentinels.push(await startRedis(undefined, sentinel))
  }
  await started.know(replicas, count)
  return started
}

class Sentinels {
  name = NAME
  /** @type {import('./redis.js').RedisServer[]} the primary and the replicas, in the order they were started */
  servers = []
  /** @type {import('./redis.js').RedisServer[]} */
  sentinels = []

  get url() {
    const hosts = this.sentinels.map(({ host, port }) => `${host}:${port}`)
    return `redis+sentinel://${hosts.join(',')}/0?name=${NAME}`
  }

  get addresses() {
    return this.sentinels.map(({ host, port }) => ({ host, port }))
  }

  /** The server that `sentinel` considers the primary. */
  async primary(sentinel = this.sentinels[0]) {
    const [, port] = await sentinel.command('SENTINEL', 'GET-MASTER-ADDR-BY-NAME', NAME)
    return this.servers.find((server) => [server.port, server.tlsPort].includes(Number(port)))
  }

  /** All servers but the primary. */
  async replicas() {
    const primary = await this.primary()
    return this.servers.filter((server) => server !== primary)
  }

  /** Promotes a replica, as an administrator would; resolves with the new primary once all sentinels agree. */
  async failover() {
    const before = await this.primary()
    await until(async () => {
      try {
        return await this.sentinels[0].command('SENTINEL', 'FAILOVER', NAME)
      } catch (error) {
        // A failover is in progress, or no replica is eligible yet.
        if (/INPROG|NOGOODSLAVE/.test(error.message)) return false
        throw error
      }
    })
    return this.switchedFrom(before)
  }

  /** Disconnects a replica from its primary and keeps it from reconnecting. */
  async cut(replica) {
    await replica.command('CONFIG', 'SET', 'masteruser', 'nobody', 'masterauth', 'nothing')
    const primary = await this.primary()
    await primary.command('CLIENT', 'KILL', 'TYPE', 'replica')
    await until(async () => /master_link_status:down/.test(await replica.command('INFO')))
  }

  /** Calls `listener` with every event that the sentinels publish from now on. */
  async watch(listener) {
    const subscribe = async (sentinel, number) => {
      const connection = await sentinel.connect()
      connection.onPush = ([, , event, text]) => listener({ number, event, text })
      await connection.command('PSUBSCRIBE', '*')
    }
    await Promise.all(this.sentinels.map(subscribe))
  }

  /** Resolves with the new primary once all sentinels agree on one other than `before`. */
  async switchedFrom(before) {
    return until(async () => {
      const all = await Promise.all(this.sentinels.map((sentinel) => this.primary(sentinel)))
      return all.every((primary) => primary === all[0] && primary !== before) && all[0]
    })
  }

  /** Whether all sentinels report the same healthy primary, with no failover in progress. */
  async agree() {
    const known = await Promise.all(
      this.sentinels.map((sentinel) => sentinel.command('SENTINEL', 'MASTER', NAME)),
    )
    const all = known.map((fields) => {
      const of = (name) => fields[fields.indexOf(name) + 1]
      return `${of('port')} ${of('flags')} ${of('role-reported')}`
    })
    return all.every((one) => one === all[0] && one.endsWith(' master master'))
  }

  /** Waits until each sentinel knows that many replicas and sentinels. */
  async know(replicas, sentinels) {
    for (const sentinel of this.sentinels) {
      // Speeds up discovery, which otherwise takes seconds. Older versions lack this command.
      const periods = ['INFO-PERIOD', 500, 'PUBLISH-PERIOD', 200]
      await sentinel.command('SENTINEL', 'DEBUG', ...periods).catch(() => {})
    }
    await until(async () => {
      const known = await Promise.all(
        this.sentinels.map((sentinel) => sentinel.command('SENTINEL', 'MASTER', NAME)),
      )
      const number = (fields, name) => Number(fields[fields.indexOf(name) + 1])
      return known.every(
        (fields) =>
          number(fields, 'num-slaves') >= replicas &&
          number(fields, 'num-other-sentinels') === sentinels - 1,
      )
    })
  }

  async close() {
    await Promise.all([...this.sentinels, ...this.servers].map((server) => server.close()))
  }
}

/** Waits until `condition` is true, and returns its result. */
async function until(condition) {
  const end = Date.now() + 60_000
  for (;;) {
    const found = await condition()
    if (found) return found
    if (Date.now() > end) throw new Error(`timed out waiting for: ${condition}`)
    await sleep(20)
  }
}

module.exports = { startSentinels, until }
