'use strict'

const { observeMethod, wrapMethod } = require('./intercept.js')
const { serverQueues } = require('./ioredis-queues.js')
const { addressAfterHandoff } = require('./maintenance.js')
const { Pending } = require('./pending.js')
const session = require('./session.js')
const { withoutProfile } = require('./tls-profile.js')

/** Adapter for ioredis 3 to 6 and iovalkey, with a single server or Sentinel. */
module.exports = {
  is: (client) =>
    'connector' in client &&
    'commandQueue' in client &&
    'offlineQueue' in client &&
    typeof client.options === 'object',

  refuse({ options }) {
    if (options.sentinels) return refuseSentinels(options)
    if (options.Connector) {
      return 'got a client with its own `Connector`, which cannot be reproduced: pass a URL or settings'
    }
  },

  track: watch,

  read(client, state) {
    const { options } = client
    const { database, credentials } = state?.session ?? session.UNTRACKED
    const { username, password } =
      state?.unsentCredentials ??
      (credentials.isTracked ? credentials.value : credentialsOf(client))
    // Object spread here would cost more than all other JavaScript work for a lock.
    const read = options.sentinels ? sentinels(client) : server(client, state)
    const db =
      piped(client, state) ?? (database.isTracked ? database.value : selected(client, state))
    // The client sends no SELECT for `NaN` or ''.
    read.db = db || undefined
    read.username = username
    read.password = password
    return read
  },

  prefix: (client) => client.options.keyPrefix || '',

  closed: (client, state) =>
    (client.status === 'end' && !state.hasGivenUp) ||
    // quit() and disconnect() set this flag synchronously.
    (client.manuallyClosing === true && !state.isReopened && !isOpening(client)) ||
    state.quits.in(client.offlineQueue) !== undefined,

  // This emits no 'end' event while the client is reconnecting.
  endsSilentlyBy: ['disconnect'],
  closeMethods: ['disconnect', 'quit'],

  queues: serverQueues,
}

/** Whether connect() was the most recent call. Its event is emitted a tick later. */
function isOpening({ status, connector }) {
  return status === 'connecting' && connector?.connecting === true
}

/** The credentials that the client sends when it connects. */
function credentialsOf(client) {
  const { username, password } = client.options
  return {
    username: supportsUsername(client) ? (username ?? undefined) : undefined,
    password: password ?? undefined,
  }
}

/** Old versions ignore the `username` option. Since 5, the class does not expose its defaults. */
function supportsUsername({ constructor: { defaultOptions } }) {
  return defaultOptions === undefined || 'username' in defaultOptions
}

/**
 * While reconnecting, iovalkey alternates between address families and writes each to its options.
 */
function familyOf({ family, familyFallback }) {
  return familyFallback?.enabled ? undefined : (family ?? undefined)
}

/**
 * The host and port for locks. A smart client handoff replaces the client's connector with one that has its own
 * options object. A program that redirects its client may do either, so both are required.
 */
function addressOf({ connector, options }, state) {
  const wasHandedOff =
    state !== undefined && connector !== state.connector && connector?.options !== options
  return wasHandedOff ? addressAfterHandoff(state.address, options) : options
}

function server(client, state) {
  const { options } = client
  const { tls, path } = options
  const { host, port } = addressOf(client, state)
  return {
    // As in ioredis, an address in `tls` takes precedence.
    path: tls?.path ?? path ?? undefined,
    // Node treats '' as localhost.
    host: (tls?.host ?? host) || undefined,
    port: tls?.port ?? port ?? undefined,
    family: tls?.family ?? familyOf(options),
    tls: tls || undefined,
  }
}

function sentinels(client) {
  const { options } = client
  const withTls = (tls) => client.duplicate({ tls, sentinels: null, lazyConnect: true })
  return {
    sentinels: options.sentinels,
    name: options.name,
    family: familyOf(options),
    sentinelUsername: options.sentinelUsername ?? undefined,
    sentinelPassword: options.sentinelPassword ?? undefined,
    sentinelTLS: withoutProfile(options.sentinelTLS, client, withTls),
    natMap: options.natMap ?? undefined,
    // ioredis ignores `tls` unless this is set, and version 3 always does.
    tls: (options.enableTLSForSentinelMode && options.tls) || undefined,
  }
}

function refuseSentinels({ role, natMap }) {
  if (role === 'slave') {
    return "got a client with `role: 'slave'`: locks are held on the primary, pass one without it"
  }
  if (typeof natMap === 'function') {
    return 'a `natMap` that is a function cannot be read: pass an object of addresses'
  }
}

/** The database of the last select() in the pending auto-pipeline of ioredis 4, if there is one. */
function piped({ _autoPipelines: pipelines }, state) {
  return state?.piped.in(pipelines?.get('main')?._queue ?? NONE)?.args[0]
}

const NONE = []

function isSelect({ name, args }) {
  return (name === 'select' || name === 'SELECT') && session.isDatabase(args[0])
}

/** The database of the last select(), sent or not, according to the client. */
function selected({ condition, prevCondition, options, offlineQueue }, state) {
  if (condition && condition.select !== options.db) return condition.select
  // Each connection attempt resets `condition`, whatever was selected before.
  const unsent = state?.selects.in(offlineQueue)
  if (unsent) return unsent.command.args[0]
  return prevCondition ? prevCondition.select : options.db
}

function watch(client) {
  const state = {
    session: new session.Session(
      () => selected(client, state),
      () => credentialsOf(client),
    ),
    /**
     * Credentials from an auth() call before connecting. The client drops them if the server
     * requires AUTH.
     */
    unsentCredentials: undefined,
    /** After a disconnect() while it reconnects, `manuallyClosing` stays true even once it is connected again. */
    isReopened:
      client.manuallyClosing &&
      client.connector?.connecting &&
      !new Pending(isCommand('quit')).in(client.commandQueue),
    selects: new Pending(({ command }) => isSelect(command)),
    piped: new Pending(isSelect),
    quits: new Pending(isCommand('quit')),
    hasGivenUp: false,
    connector: client.connector,
    /** The address for locks when the client last connected. A handoff emits no 'connect'. */
    address: undefined,
  }

  const recordAddress = () => {
    const { host, port } = addressOf(client, state)
    state.address = { host, port }
  }
  recordAddress()

  // The status events come a tick later, when `manuallyClosing` has already been reset.
  wrapMethod(client, 'setStatus', function (method, args) {
    const [status] = args
    // A failed Sentinel lookup ends the client without a 'close'.
    const isLost = status === 'close' || (status === 'end' && client.status === 'connecting')
    if (isLost) state.hasGivenUp = !client.manuallyClosing
    else if (status !== 'end') state.hasGivenUp = false
    return method.apply(this, args)
  })

  client.on('connecting', () => (state.isReopened = client.manuallyClosing))
  client.on('close', () => {
    // The client silently drops some commands. Those that it resends are observed again.
    state.session.discardPendingReplies()
    state.session.lost()
  })
  client.on('connect', () => {
    state.session.connected()
    recordAddress()
  })
  client.on('ready', () => (state.unsentCredentials = undefined))

  const auths = new Pending(isCommand('auth'))
  const unsent = auths.in(client.offlineQueue)
  const sent = auths.in(client.commandQueue)
  if (unsent) state.unsentCredentials = session.parseAuth(unsent.command.args)
  else if (sent) observeCommand(client, state, sent.command)

  // Every command passes through here, including pipelined ones.
  observeMethod(client, 'sendCommand', ([command]) => observeCommand(client, state, command))
  return state
}

function observeCommand({ status, condition }, state, command) {
  const { name, args } = command
  // A client that has ended rejects `quit` and keeps no trace of it.
  if (name === 'quit') state.hasGivenUp = false
  if (status === 'connect' && isHandshake(command, condition)) return undefined
  // Until it is connected, the client queues commands.
  if (status !== 'ready' && status !== 'connect') {
    if (name === 'auth') state.unsentCredentials = session.parseAuth(args)
    return undefined
  }
  const onReply = state.session.observe(name, () => args)
  if (!onReply) return undefined
  // Attaching a handler to the command's promise would suppress an unhandled rejection.
  const { resolve, reject } = command
  command.resolve = (reply) => {
    onReply(undefined, reply)
    resolve(reply)
  }
  command.reject = (error) => {
    // The reply to a command that timed out may still arrive.
    if (error?.message !== 'Command timed out') onReply(error)
    reject(error)
  }
  return undefined
}

/**
 * Whether a command only repeats the client's own state, like those of its connection handshake.
 */
function isHandshake({ name, args }, { select, auth }) {
  if (name === 'select') return String(args) === String(select)
  if (name === 'auth') return String(args) === String(auth)
  return name === 'hello' && [`3,AUTH,${auth}`, `3,AUTH,default,${auth}`].includes(String(args))
}

function isCommand(name) {
  return (item) => item.command.name === name
}
