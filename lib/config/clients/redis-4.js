'use strict'

const { channel, tracingChannel } = require('node:diagnostics_channel')
const { errorMonitor } = require('node:events')
const { observeMethod, wrapMethod } = require('./intercept.js')
const { loginOf } = require('./redis-auth.js')
const { Session } = require('./session.js')

const CLOSE_METHODS = ['close', 'destroy', 'disconnect', 'quit', 'QUIT']

/** `redis` and `@redis/client` 4 to 6, for one server. */
module.exports = {
  is: (client) =>
    'isOpen' in client &&
    'options' in client &&
    typeof client.select === 'function' &&
    typeof client.sendCommand === 'function',

  refuse: ({ options }) => refuseSocket(options?.socket),

  remember: watch,

  read(client, memory) {
    const address = addressOf(client, memory?.address)
    if (memory) memory.address = address
    const { path, host, port, family, tls } = address
    const { username, password, credentials } = memory
      ? memory.session.login.value
      : loginBy(client)
    return {
      path,
      host,
      port,
      family,
      db: memory ? memory.session.database.value : databaseOf(client),
      username,
      password,
      credentials,
      tls,
    }
  },

  // Only 6 has one; 4 and 5 ignore an option of that name.
  prefix: (client) => client._keyPrefix ?? '',

  // Before it connects, it counts as open: only its settings are needed.
  closed(client, memory) {
    if (client.isOpen) memory.opened = true
    return memory.opened && !client.isOpen && !memory.hasGivenUp
  },

  closeMethods: CLOSE_METHODS,
}

/** Cluster clients need these, too. */
Object.assign(module.exports, { sendsHello, refuseSocket })

/** Whether it begins with HELLO, and not with AUTH: 5 does if the option `RESP` is set, 6 unless that is 2. */
function sendsHello(client, { RESP } = client.options ?? {}) {
  return '_keyPrefix' in client ? RESP !== 2 : Boolean(RESP)
}

/** Only since 5 does a client refer to itself. */
function isFour(client) {
  return client._self === undefined
}

/**
 * Where it connects. Each client writes the address of its URL into its `socket`, which others may share, as duplicates
 * do. So the URL goes first, except for 4 while it connects: that reads `socket` each time. For 5 and 6, what is `known`
 * counts until they have another URL or `socket`: that is how they move for maintenance.
 */
function addressOf(client, known) {
  const url = isFour(client) && !client.isReady ? undefined : client.options?.url
  const socket = client.options?.socket
  if (known && (isFour(client) ? client.isReady : known.url === url && known.socket === socket))
    return known
  const said = url ? client.constructor.parseURL(url).socket : undefined
  const { path, host, port, family, tls } = { ...socket, ...said }
  return { url, socket, path, host, port, family, tls: tls ? socket : undefined }
}

/** The database of its options. It selects none for `NaN`. */
function databaseOf({ options }) {
  return options?.database || 0
}

/** As whom it logs in. Version 4 knows nothing of a `credentialsProvider`. */
function loginBy(client) {
  const { options } = client
  if (!isFour(client)) return loginOf(options, sendsHello(client))
  return { username: options?.username, password: options?.password }
}

function refuseSocket(socket) {
  // The client takes any other value to mean no TLS.
  if (socket?.tls && socket.tls !== true) {
    return '`socket.tls` must be true, with the TLS options beside it'
  }
  for (const name of ['lookup', 'localAddress', 'localPort']) {
    if (socket?.[name]) return `\`socket.${name}\` cannot be reproduced: pass a client without it`
  }
}

function watch(client) {
  const memory = {
    opened: client.isOpen,
    hasGivenUp: false,
    address: addressOf(client),
    /** The database that it selects again when it reconnects. */
    kept: selected(client) ?? databaseOf(client),
    session: new Session(
      () => memory.kept,
      () => loginBy(client),
    ),
  }
  const { session } = memory

  client.on('connect', () => {
    memory.opened = true
    // Versions differ in which commands they keep to. And a client that gave up has said nothing of that.
    memory.kept = selected(client) ?? memory.kept
    session.database.forget()
    session.connected()
  })
  client.on('reconnecting', () => {
    if (session.database.isTold) memory.kept = selected(client) ?? memory.kept
    session.lost()
  })
  client.on('end', () => {
    memory.opened = true
    session.lost()
  })

  detectGivingUp(client, memory)
  if (isFour(client)) hearFour(client, memory)
  else hearFive(client, memory)
  return memory
}

/** A client that stops reconnecting sets `isOpen` to false and emits an error, without a call to a close method. */
function detectGivingUp(client, memory) {
  let isClosedByProgram = false
  const onClose = () => {
    isClosedByProgram = true
    memory.hasGivenUp = false
  }
  for (const name of CLOSE_METHODS) {
    wrapMethod(client, name, function (method, args) {
      onClose()
      return method.apply(this, args)
    })
  }
  client.on('end', onClose)
  client.on('connect', () => (isClosedByProgram = memory.hasGivenUp = false))
  client.on(errorMonitor, () => {
    if (client.isOpen || isClosedByProgram) return
    // So that a later close counts, even if the client never connected.
    memory.opened = true
    memory.hasGivenUp = true
  })
}

/** Since 5, all single commands pass `sendCommand`. */
function hearFive(client, memory) {
  const { session } = memory
  /** The method of the client that sends the command, if it is one of these. They wait for the answer. */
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
  const hearSingle = ([args]) => {
    // A stream of credentials has new ones. Whoever connects from now on asks for them.
    if (sender === 'reAuthenticate') return undefined
    const isKept = sender !== undefined && args[0] === 'SELECT'
    return together(isKept ? keep(memory, args[1]) : undefined, hear(session, args))
  }
  observeMethod(client, 'sendCommand', hearSingle, () => sender !== undefined)
  const hearAll = ([commands, db]) => together(keep(memory, db), hearTransaction(session, commands))
  observeMethod(client, '_executeMulti', hearAll, always)
  const hearEach = ([commands, db]) => together(keep(memory, db), hearPipeline(session, commands))
  observeMethod(client, '_executePipeline', hearEach, always)

  wrapMethod(client, 'reset', function (method, args) {
    const done = method.apply(this, args)
    // It logs in anew and selects this database: before 6.4, the one in which it was. Then it believes that it is in the first.
    session.lost()
    const answered = session.database.tell(selected(client) ?? memory.kept)
    return done.then(
      () => {
        session.connected()
        memory.kept = databaseOf(client)
        answered(true)
      },
      (error) => {
        answered(false)
        throw error
      },
    )
  })
}

const always = () => true

/** In 4, `select` and `auth` send by themselves; and in its legacy mode, the methods with promises are in `v4`. */
function hearFour(client, memory) {
  const { session } = memory
  client.on('connect', () => (memory.address = addressOf(client)))
  const isLegacy = client.options?.legacyMode
  const target = isLegacy ? client.v4 : client
  if (isLegacy) observeMethod(client, 'sendCommand', (args) => hear(session, args.flat()))
  observeMethod(target, 'sendCommand', ([args, options]) => {
    return options?.isolated ? undefined : hear(session, args)
  })
  for (const name of ['select', 'SELECT']) {
    observeMethod(target, name, (args) => {
      // Command options may come before the database.
      const db = args.find((arg) => typeof arg !== 'object')
      return together(keep(memory, db), hear(session, ['select', db]))
    })
  }
  for (const name of ['auth', 'AUTH']) {
    observeMethod(target, name, (args) => {
      const { username, password } = args.find((arg) => arg?.password !== undefined) ?? {}
      return hear(session, ['auth', ...(username === undefined ? [] : [username]), password])
    })
  }
  const hearSeveral = ([commands, ...rest]) => {
    // Before 4.2, it is not told the database.
    const [db, isTransaction] = typeof rest[0] === 'symbol' ? [undefined, true] : rest
    const answered = isTransaction ? hearTransaction(session, commands) : undefined
    return together(
      keep(memory, db),
      isTransaction
        ? answered && ((error, replies) => answered(error, replies?.at(-1)))
        : hearPipeline(session, commands),
    )
  }
  observeMethod(client, 'multiExecutor', hearSeveral, always)
}

function hear(session, args) {
  return session.observe(args[0], () => args.slice(1))
}

function hearTransaction(session, commands) {
  session.observe('multi', () => [])
  // Before 4.6.5, the end is among them.
  for (const { args } of commands) if (args[0] !== 'EXEC') hear(session, args)
  return session.observe('exec', () => [])
}

/** If one command of a pipeline fails, the client says only how. */
function hearPipeline(session, commands) {
  const all = commands.map(({ args }) => hear(session, args)).filter(Boolean)
  if (all.length === 0) return undefined
  return (error) => all.forEach((answered) => answered(isOfAnother(error) ? undefined : error))
}

/** Whether the server has refused another command than to select a database or to log in. Or the connection is lost. */
function isOfAnother(error) {
  const message = String(error?.message)
  const isReply = /^[A-Z]{3,} /.test(message)
  return isReply && !/DB index|SELECT|^WRONGPASS|AUTH|invalid password/i.test(message)
}

/** Once that is done, the client keeps to this database. */
function keep(memory, db) {
  if (db === undefined) return undefined
  return (error) => {
    if (!error) memory.kept = Number(db)
  }
}

function together(...all) {
  const some = all.filter(Boolean)
  if (some.length === 0) return undefined
  return (error, reply) => some.forEach((answered) => answered(error, reply))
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
