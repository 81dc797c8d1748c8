'use strict'

const net = require('node:net')
const { observeMethod, wrapMethod } = require('./intercept.js')
const { Pending } = require('./pending.js')
const { SILENT, Session, isDatabase } = require('./session.js')

/** node_redis: `redis` 0.8 to 3.1, with callbacks. */
module.exports = {
  is: (client) =>
    typeof client.send_command === 'function' &&
    'command_queue' in client &&
    'offline_queue' in client,

  refuse(client) {
    const { path, port } = address(client)
    const isOwn = client.options.stream !== undefined || !(client.stream instanceof net.Socket)
    if (isOwn || (!path && !port)) {
      return 'got a client with a custom stream, which cannot be reproduced: pass a URL or settings'
    }
  },

  remember: watch,

  read(client, memory) {
    const { path, host, port, family } = address(client)
    const { database, login } = memory?.session ?? SILENT
    const { username, password } = login.isTold ? login.value : loginOf(client)
    return {
      path,
      host,
      port,
      family,
      // It selects none for `NaN` or ''.
      db: (database.isTold ? database.value : selected(client, memory)) || undefined,
      username,
      password,
      tls: client.options.tls || undefined,
    }
  },

  // Versions up to 2.3 ignore the option.
  prefix: (client) => (client.connection_options && client.options.prefix) || '',

  // Before 2.0, a quit() that waits for the connection does not set `closing`.
  closed: (client, memory) =>
    (client.closing && !memory.hasGivenUp) || memory.quits.in(client.offline_queue) !== undefined,

  endsSilentlyBy: ['end'],
  closeMethods: ['end', 'quit', 'QUIT'],

  unsent: (client) => client.offline_queue,
  awaitingReply: (client) => client.command_queue,

  // After end(), they stay where they are, though 0.8 and 0.10 may still connect.
  willNotSend: ({ connected, retry_timer: retries, stream }, { hasEnded }) =>
    hasEnded || (!connected && !retries && stream.destroyed),
}

/** The address, under the name that each version has for it. */
function address(client) {
  return (
    client.connection_options ??
    client.connectionOption ??
    client.connection_option ??
    addressUpTo011(client)
  )
}

/** These pass the first argument of createClient() to `net`, so it may be a unix socket. */
function addressUpTo011({ port, host }) {
  return Number.isNaN(Number(port)) ? { path: port } : { port, host }
}

/** As whom it logs in when it connects. Without a password it does not, even if there is a user. */
function loginOf({ auth_user: username, auth_pass: password }) {
  const isNobody = password === undefined || password === null
  return { username: isNobody ? undefined : username, password: password ?? undefined }
}

/** The database of the last select(), sent or not, as the client believes. */
function selected(client, memory) {
  const select =
    memory?.unsentSelects.in(client.offline_queue) ?? memory?.selects.in(client.command_queue)
  if (select) return select.args[0]
  // Before 2.5, it is in `old_state` while there is no connection.
  return client.selected_db ?? client.old_state?.selected_db ?? undefined
}

function watch(client) {
  const memory = {
    session: new Session(
      () => selected(client, memory),
      () => memory.loginBefore ?? loginOf(client),
    ),
    loginBefore: undefined,
    hasEnded: false,
    hasGivenUp: false,
    selects: new Pending(isSelect),
    unsentSelects: new Pending(isSelect),
    quits: new Pending(isCommand('quit')),
  }
  const { session } = memory
  client.on('end', () => session.lost())
  client.on('connect', () => session.connected())

  // Versions 2 and 3 call `end(false)` on themselves when they lose the connection and do not reconnect.
  let isHandlingLoss = false
  wrapMethod(client, 'connection_gone', function (method, args) {
    const before = isHandlingLoss
    isHandlingLoss = true
    try {
      return method.apply(this, args)
    } finally {
      isHandlingLoss = before
    }
  })
  wrapMethod(client, 'end', function (method, args) {
    memory.hasEnded = true
    memory.hasGivenUp = isHandlingLoss && args[0] === false && !client.closing
    return method.apply(this, args)
  })
  for (const name of ['quit', 'QUIT']) {
    wrapMethod(client, name, function (method, args) {
      memory.hasGivenUp = false
      return method.apply(this, args)
    })
  }

  // It believes in a new password before it has sent it.
  for (const name of ['auth', 'AUTH']) {
    wrapMethod(client, name, function (method, args) {
      memory.loginBefore = session.login.value
      try {
        return method.apply(this, args)
      } finally {
        memory.loginBefore = undefined
      }
    })
  }

  // All commands pass here, those of transactions, too. Until it is ready, it keeps them for later.
  if (client.internal_send_command) {
    observeMethod(client, 'internal_send_command', ([command]) => {
      const answered = client.ready && session.observe(command.command, () => command.args)
      if (answered) hearAnswer(command, answered)
      return undefined
    })
  } else {
    observeMethod(client, 'send_command', (args) => {
      // The callback may be the last of the command's own arguments.
      if (!args[2] && typeof args[1]?.at?.(-1) === 'function') args[2] = args[1].pop()
      return (client.ready && session.observe(args[0], () => args[1] ?? [])) || undefined
    })
  }
  return memory
}

/** Without a callback, the client reports a refusal by itself; then the command is taken to be carried out. */
function hearAnswer(command, answered) {
  const { callback } = command
  if (typeof callback !== 'function') return answered()
  command.callback = function (error, reply) {
    answered(error ?? undefined, reply)
    return callback.apply(this, arguments)
  }
}

function isSelect({ command, args }) {
  return command === 'select' && isDatabase(args[0])
}

function isCommand(name) {
  return ({ command }) => command === name
}
