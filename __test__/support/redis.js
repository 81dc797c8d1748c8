'use strict'

const { spawn } = require('node:child_process')
const { randomInt } = require('node:crypto')
const dgram = require('node:dgram')
const { once } = require('node:events')
const fs = require('node:fs')
const net = require('node:net')
const os = require('node:os')
const path = require('node:path')
const { after, before } = require('node:test')
const { setTimeout: sleep } = require('node:timers/promises')
const { REDIS, requireProgram, withCLocale } = require('../../scripts/programs.js')
const { certificates } = require('./certificates.js')
const { openConnection } = require('./connection.js')
const { isEncrypted } = require('./encryption.js')
const { startWatchdog } = require('./watchdog.js')
require('./environment.js')

/** @typedef {import('./certificates.js').Certificate} Certificate */

/**
 * Starts a private redis-server on a free port and stops it when the test ends, passed or failed.
 *
 *     test('a lock is a hash', async (t) => {
 *       const redis = await startRedis(t)
 *       …
 *       assert.equal(await redis.command('TYPE', 'lock:a'), 'hash')
 *     })
 *
 * Without a test (a bench): `startRedis()`, then `redis.close()`.
 *
 * @param {{ after(fn: () => unknown): void }} [t] stops the server when it ends
 * @param {object} [options]
 * @param {string} [options.password] `requirepass`
 * @param {Record<string, string>} [options.users] ACL rules by user name: `{ ada: 'on >pw ~* &* +@all' }`
 * @param {boolean | { certificate?: Certificate, authClients?: 'yes'|'no'|'optional' }} [options.tls]
 *   also listen with TLS on `tlsPort`, by default with `certificates().server`; clients need a
 *   certificate only if `authClients` is 'yes'
 * @param {{ port: number }} [options.replicaOf] another server of this kind
 * @param {boolean} [options.cluster] a node for a Cluster, see `cluster.js`
 * @param {string[]} [options.args] more arguments: `['--maxmemory', '2mb']`
 * @param {string} [options.config] the contents of its configuration file, if arguments do not suffice
 * @returns {Promise<RedisServer>} it listens on 127.0.0.1 and ::1 at `port`, and on the unix socket `path`
 */
async function startRedis(t, options) {
  const server = new RedisServer(options)
  t?.after(() => server.close())
  await server.startAnywhere()
  return server
}

/**
 * Like `startRedis`, for a server that all tests of a file share. Top-level `before` hooks run
 * concurrently, so they must await `started`:
 *
 *     const redis = sharedRedis()
 *     before(async () => {
 *       await redis.started
 *       locks = distLock(redis.url)
 *     })
 *
 * @returns {RedisServer}
 */
function sharedRedis(options) {
  const server = new RedisServer(options)
  server.started = server.startAnywhere()
  before(() => server.started)
  after(() => server.close())
  return server
}

/**
 * Reserves an unused port on 127.0.0.1 until this process exits, so that no other test takes it
 * while its server is down. The reservation is a UDP socket with the same number, which leaves TCP
 * connections refused. The port is outside the ephemeral range, which ignores that reservation.
 */
async function freePort() {
  for (;;) {
    const port = randomInt(10000, 30000)
    const reservation = dgram.createSocket('udp4').bind(port, '127.0.0.1').unref()
    if (await isBound(reservation)) {
      const server = net.createServer().listen(port, '127.0.0.1')
      if (await isBound(server)) {
        await once(server.close(), 'close')
        return port
      }
    }
    reservation.close()
  }
}

/** Resolves with `false` if the port is in use. Any other error would recur for every port. */
async function isBound(socket) {
  try {
    await once(socket, 'listening')
    return true
  } catch (error) {
    if (error.code === 'EADDRINUSE') return false
    throw error
  }
}

/** Whether this machine has an IPv6 loopback address. */
function hasIPv6() {
  return Object.values(os.networkInterfaces()).some((addresses) =>
    addresses.some(({ address }) => address === '::1'),
  )
}

class RedisServer {
  host = '127.0.0.1'
  port
  tlsPort
  busPort
  /** Resolves once a shared server is ready. */
  started
  #options
  #dir = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-redis-'))
  #process
  #connection
  #monitors = new Set()

  constructor({ tls = isEncrypted(), ...options } = {}) {
    this.#options = { tls, ...options }
    running.add(this)
  }

  /** The unix socket. */
  get path() {
    return path.join(this.#dir, 'redis.sock')
  }

  get pid() {
    return this.#process?.pid
  }

  /** The server's URL: `redis://127.0.0.1:port`, or a `rediss:` URL after `encrypt()`. */
  get url() {
    if (isEncrypted()) return `rediss://${this.host}:${this.tlsPort}`
    return `redis://${this.host}:${this.port}`
  }

  /** Starts the server on free ports. */
  async startAnywhere() {
    // Another process may take a free port before the server binds it.
    for (let attempt = 1; ; attempt++) {
      this.port = await freePort()
      if (this.#options.tls) this.tlsPort = await freePort()
      if (this.#options.cluster) this.busPort = await freePort()
      try {
        return await this.start()
      } catch (error) {
        if (attempt === 10 || !/address already in use/i.test(error.message)) {
          await this.close()
          throw error
        }
      }
    }
  }

  /** Starts an empty server on its ports, and resolves once it replies to PING. */
  async start() {
    const child = spawn(requireProgram(REDIS), this.#args(), {
      stdio: ['ignore', 'pipe', 'pipe'],
      env: withCLocale(),
    })
    this.#process = child
    if (child.pid) startWatchdog(child, this.#dir)

    let log = ''
    await new Promise((resolve, reject) => {
      const read = (chunk) => {
        log += chunk
        if (/ready to accept connections|sentinel id is/i.test(log)) resolve()
      }
      child.stdout.on('data', read)
      child.stderr.on('data', read)
      child.once('error', reject)
      child.once('close', () => reject(new Error(`redis-server did not start:\n${log}`)))
    })
    await this.command('PING')
  }

  /** Kills the process, like a crash; its data are lost. */
  async stop() {
    for (const connection of this.#monitors) connection.close()
    this.#monitors.clear()
    this.#connection?.then((connection) => connection.close()).catch(() => {})
    this.#connection = undefined

    const child = this.#process
    if (!child || child.exitCode !== null || child.signalCode !== null) return
    child.kill('SIGKILL')
    await once(child, 'exit')
  }

  /** Simulates a crash: a new, empty server starts on the same ports. */
  async restart() {
    await this.stop()
    await this.start()
  }

  /** Freezes the process: it keeps its connections but does not reply until `resume()`. */
  async pause() {
    process.kill(this.pid, 'SIGSTOP')
    // The signal arrives a moment after kill() has returned.
    while (!isStopped(this.pid)) await new Promise(setImmediate)
  }

  resume() {
    process.kill(this.pid, 'SIGCONT')
  }

  /**
   * Runs a command as an administrator over the unix socket, in database 0.
   *
   * @returns {Promise<any>} the reply; an error reply rejects with its text
   */
  async command(...args) {
    this.#connection ??= this.connect()
    let connection = await this.#connection
    // A primary closes it on becoming a replica.
    if (connection.isClosed) connection = await (this.#connection = this.connect())
    return connection.command(...args)
  }

  /** All keys except side keys (`dist-lock:…`), each of which must expire. */
  async lockKeys() {
    const keys = await this.command('KEYS', '*')
    for (const key of keys.filter(isSideKey)) {
      const pttl = await this.command('PTTL', key)
      // It may have expired meanwhile.
      if (pttl === -1) throw new Error(`${key} does not expire`)
    }
    return keys.filter((key) => !isSideKey(key)).sort()
  }

  /**
   * Waits until the TTL of a key increases, as after a renewal. Fails if the key no longer exists.
   */
  async renewed(key) {
    for (let before = Infinity; ;) {
      const left = await this.command('PTTL', key)
      if (left < 0) throw new Error(`${key} is gone, or does not expire`)
      if (left > before) return
      before = left
      await sleep(5)
    }
  }

  /** Opens a separate connection (for SELECT, SUBSCRIBE …). Close it yourself, or it ends with the server. */
  async connect() {
    const connection = await openConnection({ path: this.path })
    if (this.#options.users) await connection.command('AUTH', ADMINISTRATOR, ADMINISTRATOR)
    else if (this.#options.password) await connection.command('AUTH', this.#options.password)
    return connection
  }

  /**
   * Records every command the server runs from now on, as MONITOR prints it.
   *
   * @returns {Promise<{ lines(): Promise<string[]>, stop(): void }>} `lines()` resolves with all
   *   lines of commands that were run before it was called
   */
  async monitor() {
    const connection = await this.connect()
    this.#monitors.add(connection)
    const lines = []
    const marks = new Map()
    await connection.command('MONITOR')
    connection.onPush = (line) => {
      const mark = /"ECHO" "(dist-lock-mark-\d+)"/.exec(line)
      if (mark) marks.get(mark[1])?.()
      else lines.push(line)
    }

    return {
      lines: async () => {
        // MONITOR reports this command after all earlier ones.
        const mark = `dist-lock-mark-${++markCount}`
        const seen = new Promise((resolve) => marks.set(mark, resolve))
        await this.command('ECHO', mark)
        await seen
        return [...lines]
      },
      stop: () => {
        this.#monitors.delete(connection)
        connection.close()
      },
    }
  }

  /** Stops it and removes its directory; `t.after` does this. */
  async close() {
    await this.stop()
    this.kill()
  }

  /** Like `close()`, but synchronous, for use at process exit. */
  kill() {
    running.delete(this)
    this.#process?.kill('SIGKILL')
    fs.rmSync(this.#dir, { recursive: true, force: true })
  }

  #args() {
    const { password, users, tls, replicaOf, cluster, config, args = [] } = this.#options
    const file = path.join(this.#dir, 'redis.conf')
    // Written only once, because the server may rewrite the file to persist its role.
    if (config && !fs.existsSync(file)) fs.writeFileSync(file, config)
    const all = [
      ...(config ? [file] : []),
      ...['--port', this.port, '--bind', '127.0.0.1', '-::1', '--unixsocket', this.path],
      ...['--save', '', '--appendonly', 'no', '--dir', this.#dir, '--daemonize', 'no'],
      // Otherwise a primary delays a full sync by 5 s to wait for more replicas.
      ...['--repl-diskless-sync-delay', 0],
    ]
    if (password !== undefined) all.push('--requirepass', password)
    if (users) {
      const allUsers = { ...users, [ADMINISTRATOR]: `on >${ADMINISTRATOR} ~* &* +@all` }
      for (const [name, rules] of Object.entries(allUsers))
        all.push('--user', name, ...rules.split(' '))
    }
    if (cluster) all.push('--cluster-enabled', 'yes', '--cluster-port', this.busPort)
    if (replicaOf) all.push('--replicaof', '127.0.0.1', replicaOf.port)
    if (tls) {
      const { ca, server } = certificates()
      const { certificate = server, authClients = 'no' } = tls === true ? {} : tls
      all.push('--tls-port', this.tlsPort, '--tls-ca-cert-file', ca.certFile)
      all.push('--tls-cert-file', certificate.certFile, '--tls-key-file', certificate.keyFile)
      all.push('--tls-auth-clients', authClients)
    }
    return [...all, ...args].map(String)
  }
}

/** With `users`, the default user may be disabled, so `command()` has a user of its own. */
const ADMINISTRATOR = 'administrator'
const running = new Set()
const isSideKey = (key) => key.startsWith('dist-lock:')
let markCount = 0

function isStopped(pid) {
  try {
    return / T /.test(fs.readFileSync(`/proc/${pid}/stat`, 'latin1'))
  } catch {
    return true // This system has no /proc to check.
  }
}

function killAll() {
  for (const server of running) server.kill()
}

process.on('exit', killAll)
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) {
  process.once(signal, () => {
    killAll()
    process.kill(process.pid, signal)
  })
}

module.exports = { startRedis, sharedRedis, freePort, hasIPv6, certificates }
