'use strict'

const { channel, tracingChannel } = require('node:diagnostics_channel')
const { errorMonitor } = require('node:events')
const { observeMethod, wrapMethod } = require('./intercept.js')
const { addressAfterHandoff } = require('./maintenance.js')
const { checkForMissedSelect } = require('./missed-select.js')
const { credentialsOf } = require('./redis-auth.js')
const { Session } = require('./session.js')

const CLOSE_METHODS = ['close', 'destroy', 'disconnect', 'quit', 'QUIT']

/** Adapter for `redis` and `@redis/client` 4 to 6, with a single server. */
module.exports = {
  is: (client) =>
    'isOpen' in client &&
    'options' in client &&
    typeof client.select === 'function' &&
    typeof client.sendCommand === 'function',

  refuse: ({ options }) => refuseSocket(options?.socket),

  track: watch,

  read(client, state) {
    const address = addressOf(client, state?.address)
    if (state) state.address = address
    const { path, host, port, family, tls } = address
    const { username, password, credentials } = state
      ? state.session.credentials.value
      : clientCredentials(client)
    return {
      path,
      host,
      port,
      family,
      db: state ? state.session.database.value : databaseOf(client),
      username,
      password,
      credentials,
      tls,
    }
  },

  // Only version 6 supports a key prefix; 4 and 5 ignore the option.
  prefix: (client) => client._keyPrefix ?? '',

  // A client that has not connected yet counts as open, because only its settings are needed.
  closed(client, state) {
    if (client.isOpen) state.opened = true
    return state.opened && !client.isOpen && !state.hasGivenUp
  },

  closeMethods: CLOSE_METHODS,
}

/** Cluster clients need these, too. */
Object.assign(module.exports, { sendsHello, refuseSocket })

/** Whether the handshake uses HELLO instead of AUTH: in 5 if `RESP` is set, in 6 unless it is 2. */
function sendsHello(client, { RESP } = client.options ?? {}) {
  return '_keyPrefix' in client ? RESP !== 2 : Boolean(RESP)
}

/** `_self` was added in version 5. */
function isV4(client) {
  return client._self === undefined
}

/**
 * The address that the client connects to. Each client writes the address from its URL into its
 * `socket` options, which duplicates and other clients may share. The URL therefore takes
 * precedence, except while version 4 is connecting, because it rereads `socket` on each attempt. In
 * 5 and 6, the `known` address stays valid until the URL or `socket` object is replaced, as in a
 * smart client handoff.
 */
function addressOf(client, known) {
  const url = isV4(client) && !client.isReady ? undefined : client.options?.url
  const socket = client.options?.socket
  if (known && (isV4(client) ? client.isReady : known.url === url && known.socket === socket))
    return known
  const fromUrl = url ? client.constructor.parseURL(url).socket : undefined
  const current = { ...socket, ...fromUrl }
  const { path, family, tls } = current
  const { host, port } = known && !isV4(client) ? addressAfterHandoff(known, current) : current
  return { url, socket, path, host, port, family, tls: tls ? socket : undefined }
}

/** The database in the client's options. It sends no SELECT for `NaN`. */
function databaseOf({ options }) {
  return options?.database || 0
}

/** The client's credentials. Version 4 does not support `credentialsProvider`. */
function clientCredentials(client) {
  const { options } = client
  if (!isV4(client)) return credentialsOf(options, sendsHello(client))
  return { username: options?.username, password: options?.password }
}

function refuseSocket(socket) {
  // The client treats any other value as no TLS.
  if (socket?.tls && socket.tls !== true) {
    return '`socket.tls` must be true, with the TLS options beside it'
  }
  for (const name of ['lookup', 'localAddress', 'localPort']) {
    if (socket?.[name]) return `\`socket.${name}\` cannot be reproduced: pass a client without it`
  }
}

function watch(client) {
  const state = {
    opened: client.isOpen,
    hasGivenUp: false,
    address: addressOf(client),
    /** The database that the client selects again when it reconnects. */
    reconnectDb: selected(client) ?? databaseOf(client),
    session: new Session(
      () => state.reconnectDb,
      () => clientCredentials(client),
    ),
  }
  const { session } = state

  client.on('connect', () => {
    state.opened = true
    // Versions differ in which SELECT commands they remember, and a client that gave up emitted no
    // event that would have updated this.
    state.reconnectDb = selected(client) ?? state.reconnectDb
    session.database.forget()
    session.connected()
  })
  client.on('reconnecting', () => {
    if (session.database.isTracked) state.reconnectDb = selected(client) ?? state.reconnectDb
    session.lost()
  })
  client.on('end', () => {
    state.opened = true
    session.lost()
  })

  detectGivingUp(client, state)
  if (isV4(client)) observeV4(client, state)
  else observeV5(client, state)
  checkForMissedSelect(client, () => session.database.value)
  return state
}

/** A client that stops reconnecting sets `isOpen` to false and emits an error, without a call to a close method. */
function detectGivingUp(client, state) {
  let isClosedByProgram = false
  const onClose = () => {
    isClosedByProgram = true
    state.hasGivenUp = false
  }
  for (const name of CLOSE_METHODS) {
    wrapMethod(client, name, function (method, args) {
      onClose()
      return method.apply(this, args)
    })
  }
  client.on('end', onClose)
  client.on('connect', () => (isClosedByProgram = state.hasGivenUp = false))
  client.on(errorMonitor, () => {
    if (client.isOpen || isClosedByProgram) return
    // So that a later close counts, even if the client never connected.
    state.opened = true
    state.hasGivenUp = true
  })
}

/** Observes version 5 and later, in which all single commands go through `sendCommand`. */
function observeV5(client, state) {
  const { session } = state
  /**
   * The method below that is currently sending a command, if any. These methods await the reply.
   */
  let sender
  for (const name of ['select', 'SELECT', 'auth', 'AUTH', 'reAuthenticate']) {
    wrapMethod(client, name, function (method, args) {
      sender = name
      try {
        return method.apply(this, args)
      } finally {
        sender = undefined
      }
    })
  }
  const observeSingle = ([args]) => {
    // A streaming provider has rotated the credentials. New connections fetch them from it.
    if (sender === 'reAuthenticate') return undefined
    const isRemembered = sender !== undefined && args[0] === 'SELECT'
    return combineCallbacks(
      isRemembered ? recordReconnectDb(state, args[1]) : undefined,
      observeCommand(session, args),
    )
  }
  observeMethod(client, 'sendCommand', observeSingle, () => sender !== undefined)
  const observeMulti = ([commands, db]) =>
    combineCallbacks(recordReconnectDb(state, db), observeTransaction(session, commands))
  observeMethod(client, '_executeMulti', observeMulti, always)
  const observeBatch = ([commands, db]) =>
    combineCallbacks(recordReconnectDb(state, db), observePipeline(session, commands))
  observeMethod(client, '_executePipeline', observeBatch, always)

  wrapMethod(client, 'reset', function (method, args) {
    const done = method.apply(this, args)
    // reset() authenticates again and selects this database, which before 6.4 is the current one.
    // Afterwards the client assumes that it is in its initial database.
    session.lost()
    const onReply = session.database.begin(selected(client) ?? state.reconnectDb)
    return done.then(
      () => {
        session.connected()
        state.reconnectDb = databaseOf(client)
        onReply(true)
      },
      (error) => {
        onReply(false)
        throw error
      },
    )
  })
}

const always = () => true

/**
 * Observes version 4, in which `select` and `auth` bypass `sendCommand`. In legacy mode, the
 * promise-based methods are under `v4`.
 */
function observeV4(client, state) {
  const { session } = state
  client.on('connect', () => (state.address = addressOf(client)))
  const isLegacy = client.options?.legacyMode
  const target = isLegacy ? client.v4 : client
  if (isLegacy) observeMethod(client, 'sendCommand', (args) => observeCommand(session, args.flat()))
  observeMethod(target, 'sendCommand', ([args, options]) => {
    return options?.isolated ? undefined : observeCommand(session, args)
  })
  for (const name of ['select', 'SELECT']) {
    observeMethod(target, name, (args) => {
      // Command options may come before the database.
      const db = args.find((arg) => typeof arg !== 'object')
      return combineCallbacks(recordReconnectDb(state, db), observeCommand(session, ['select', db]))
    })
  }
  for (const name of ['auth', 'AUTH']) {
    observeMethod(target, name, (args) => {
      const { username, password } = args.find((arg) => arg?.password !== undefined) ?? {}
      return observeCommand(session, [
        'auth',
        ...(username === undefined ? [] : [username]),
        password,
      ])
    })
  }
  const observeExecutor = ([commands, ...rest]) => {
    // Before 4.2, the database is not passed.
    const [db, isTransaction] = typeof rest[0] === 'symbol' ? [undefined, true] : rest
    const onReply = isTransaction ? observeTransaction(session, commands) : undefined
    return combineCallbacks(
      recordReconnectDb(state, db),
      isTransaction
        ? onReply && ((error, replies) => onReply(error, replies?.at(-1)))
        : observePipeline(session, commands),
    )
  }
  observeMethod(client, 'multiExecutor', observeExecutor, always)
}

function observeCommand(session, args) {
  return session.observe(args[0], () => args.slice(1))
}

function observeTransaction(session, commands) {
  session.observe('multi', () => [])
  // Before 4.6.5, EXEC is among the commands.
  for (const { args } of commands) if (args[0] !== 'EXEC') observeCommand(session, args)
  return session.observe('exec', () => [])
}

/** If a pipeline fails, the client reports the error but not which command caused it. */
function observePipeline(session, commands) {
  const all = commands.map(({ args }) => observeCommand(session, args)).filter(Boolean)
  if (all.length === 0) return undefined
  return (error) => all.forEach((onReply) => onReply(isUnrelatedError(error) ? undefined : error))
}

/**
 * Whether this is an error reply to a command other than SELECT or AUTH. False for a lost
 * connection.
 */
function isUnrelatedError(error) {
  const message = String(error?.message)
  const isReply = /^[A-Z]{3,} /.test(message)
  return isReply && !/DB index|SELECT|^WRONGPASS|AUTH|invalid password/i.test(message)
}

/**
 * Returns a callback that records, on success, the database that the client selects on reconnect.
 */
function recordReconnectDb(state, db) {
  if (db === undefined) return undefined
  return (error) => {
    if (!error) state.reconnectDb = Number(db)
  }
}

function combineCallbacks(...all) {
  const some = all.filter(Boolean)
  if (some.length === 0) return undefined
  return (error, reply) => some.forEach((onReply) => onReply(error, reply))
}

/**
 * The database that a client has selected, or will select when it connects; undefined before version 5.12.
 *
 * The client reveals it only in the tracing context of a command. So this starts a PING and intercepts its trace,
 * synchronously: the command is never queued, cannot fail, and is not published to the channel's subscribers.
 */
function selected(client) {
  // `_clientId` and tracing were added in the same version.
  if (!('_clientId' in client) || tracingChannel === undefined) return undefined
  const start = channel('tracing:node-redis:command:start')
  const prototype = Object.getPrototypeOf(tracingChannel('node-redis:command'))
  const { tracePromise } = prototype
  let database
  prototype.tracePromise = function (run, context, ...rest) {
    if (this.start !== start) return tracePromise.call(this, run, context, ...rest)
    database = context.database
    return Promise.resolve('PONG')
  }
  // The client traces only while there is a subscriber.
  const subscriber = () => {}
  start.subscribe(subscriber)
  try {
    // The signal keeps the command from being sent if the client does not trace it after all.
    client.sendCommand(['PING'], { abortSignal: { aborted: true } }).catch(() => {})
  } finally {
    start.unsubscribe(subscriber)
    prototype.tracePromise = tracePromise
  }
  return database
}
