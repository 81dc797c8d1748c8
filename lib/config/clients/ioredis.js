'use strict'

const { observeMethod, wrapMethod } = require('./intercept.js')
const { Pending } = require('./pending.js')
const session = require('./session.js')
const { withoutProfile } = require('./tls-profile.js')

/** ioredis 3 to 6 and iovalkey, for one server or for the primary that sentinels name. */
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

  remember: watch,

  read(client, memory) {
    const { options } = client
    const { database, login } = memory?.session ?? session.SILENT
    const { username, password } =
      memory?.unsentLogin ?? (login.isTold ? login.value : loginOf(client))
    // With `...`, this would take longer than all else that JavaScript does for a lock.
    const read = options.sentinels ? sentinels(client) : server(options)
    const told =
      piped(client, memory) ?? (database.isTold ? database.value : selected(client, memory))
    // It selects none for `NaN` or ''.
    read.db = told || undefined
    read.username = username
    read.password = password
    return read
  },

  prefix: (client) => client.options.keyPrefix || '',

  closed: (client, memory) =>
    (client.status === 'end' && !memory.hasGivenUp) ||
    // quit() and disconnect() set this at once, before anything happens.
    (client.manuallyClosing === true && !memory.isReopened && !isOpening(client)) ||
    memory.quits.in(client.offlineQueue) !== undefined,

  // If it is reconnecting.
  endsSilentlyBy: ['disconnect'],
  closeMethods: ['disconnect', 'quit'],

  // What had no answer when the connection broke is sent again.
  unsent: ({ offlineQueue, prevCommandQueue: broken, options }) =>
    options.autoResendUnfulfilledCommands && broken?.length > 0 ? broken : offlineQueue,
  awaitingReply: (client) => client.commandQueue,

  // Some stay where they are when it ends, and all after a disconnect() while it waits to connect again.
  willNotSend: ({ status, reconnectTimeout }) =>
    status === 'end' || (status === 'reconnecting' && !reconnectTimeout),
}

/** Whether connect() was called last; its event comes a tick later. */
function isOpening({ status, connector }) {
  return status === 'connecting' && connector?.connecting === true
}

/** As whom it logs in when it connects. */
function loginOf(client) {
  const { username, password } = client.options
  return {
    username: knowsUsers(client) ? (username ?? undefined) : undefined,
    password: password ?? undefined,
  }
}

/** Old versions ignore the option `username`. Since 5, the class does not reveal its defaults. */
function knowsUsers({ constructor: { defaultOptions } }) {
  return defaultOptions === undefined || 'username' in defaultOptions
}

/** While it reconnects, iovalkey tries both families in turn, and writes each into its options. */
function familyOf({ family, familyFallback }) {
  return familyFallback?.enabled ? undefined : (family ?? undefined)
}

function server(options) {
  const { tls, path, host, port } = options
  return {
    // As in ioredis, an address in `tls` takes precedence.
    path: tls?.path ?? path ?? undefined,
    // To Node, '' is localhost.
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

/** The database of the last select() in the pipeline that 4 makes of all commands of a tick, if it is told to. */
function piped({ _autoPipelines: pipelines }, memory) {
  return memory?.piped.in(pipelines?.get('main')?._queue ?? NONE)?.args[0]
}

const NONE = []

function isSelect({ name, args }) {
  return (name === 'select' || name === 'SELECT') && session.isDatabase(args[0])
}

/** The database of the last select(), sent or not, as the client believes. */
function selected({ condition, prevCondition, options, offlineQueue }, memory) {
  if (condition && condition.select !== options.db) return condition.select
  // Each attempt to connect resets `condition`, whatever was selected before.
  const unsent = memory?.selects.in(offlineQueue)
  if (unsent) return unsent.command.args[0]
  return prevCondition ? prevCondition.select : options.db
}

function watch(client) {
  const memory = {
    session: new session.Session(
      () => selected(client, memory),
      () => loginOf(client),
    ),
    /** What auth() said before there was a connection. It forgets that if the server lets nobody in without. */
    unsentLogin: undefined,
    /** After a disconnect() while it reconnects, `manuallyClosing` stays true even once it is connected again. */
    isReopened:
      client.manuallyClosing &&
      client.connector?.connecting &&
      !new Pending(isCommand('quit')).in(client.commandQueue),
    selects: new Pending(({ command }) => isSelect(command)),
    piped: new Pending(isSelect),
    quits: new Pending(isCommand('quit')),
    hasGivenUp: false,
  }

  // The status events come a tick later, when `manuallyClosing` has already been reset.
  wrapMethod(client, 'setStatus', function (method, args) {
    const [status] = args
    // A failed Sentinel lookup ends the client without a 'close'.
    const isLost = status === 'close' || (status === 'end' && client.status === 'connecting')
    if (isLost) memory.hasGivenUp = !client.manuallyClosing
    else if (status !== 'end') memory.hasGivenUp = false
    return method.apply(this, args)
  })

  client.on('connecting', () => (memory.isReopened = client.manuallyClosing))
  client.on('close', () => {
    // It drops some commands without a word. Those that it sends again are heard again.
    memory.session.discardPendingReplies()
    memory.session.lost()
  })
  client.on('connect', () => memory.session.connected())
  client.on('ready', () => (memory.unsentLogin = undefined))

  const auths = new Pending(isCommand('auth'))
  const unsent = auths.in(client.offlineQueue)
  const sent = auths.in(client.commandQueue)
  if (unsent) memory.unsentLogin = session.loginOf(unsent.command.args)
  else if (sent) hear(client, memory, sent.command)

  // All commands pass here, those of pipelines, too.
  observeMethod(client, 'sendCommand', ([command]) => hear(client, memory, command))
  return memory
}

function hear({ status, condition }, memory, command) {
  const { name, args } = command
  // A client that has ended rejects `quit` and keeps no trace of it.
  if (name === 'quit') memory.hasGivenUp = false
  if (status === 'connect' && isHandshake(command, condition)) return undefined
  // Until it is connected, it keeps commands for later.
  if (status !== 'ready' && status !== 'connect') {
    if (name === 'auth') memory.unsentLogin = session.loginOf(args)
    return undefined
  }
  const answered = memory.session.observe(name, () => args)
  if (!answered) return undefined
  // To listen to its promise would hide a failure that nobody handles.
  const { resolve, reject } = command
  command.resolve = (reply) => {
    answered(undefined, reply)
    resolve(reply)
  }
  command.reject = (error) => {
    // The answer to one that took too long is still to come.
    if (error?.message !== 'Command timed out') answered(error)
    reject(error)
  }
  return undefined
}

/** Whether a command only says what the client believes already, as those do that it sends by itself when it connects. */
function isHandshake({ name, args }, { select, auth }) {
  if (name === 'select') return String(args) === String(select)
  if (name === 'auth') return String(args) === String(auth)
  return name === 'hello' && [`3,AUTH,${auth}`, `3,AUTH,default,${auth}`].includes(String(args))
}

function isCommand(name) {
  return (item) => item.command.name === name
}
