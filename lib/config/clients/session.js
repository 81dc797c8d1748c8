'use strict'

// Tracks the selected database and the credentials of a client's connection.
//
// A client's own state is unreliable: some miss a `SELECT` or `AUTH` in a transaction or raw
// command, and some record one that Redis rejected. So each command that changes the session is
// observed together with its reply. Tracked state ends with the connection, because the next
// connection uses the client's own state. No other command is touched.

const { isNativeError } = require('node:util').types
const { shallowEqual } = require('../objects.js')

/**
 * The session state that the client does not report: a database or user changed by a raw command or
 * a transaction, or a change that the client recorded but Redis rejected.
 */
class Session {
  /** The effects of the commands in the open transaction, in order. */
  #transaction

  /**
   * @param {() => number | undefined} database   returns the database according to the client
   * @param {() => Credentials} credentials   returns the credentials according to the client
   *
   * @typedef {{ username?: string, password?: string, credentials?: () => unknown }} Credentials
   */
  constructor(database, credentials) {
    this.database = new TrackedValue(database)
    this.credentials = new TrackedValue(credentials)
  }

  /**
   * Call this with each command before it is sent.
   *
   * @param {string | Buffer} name
   * @param {() => any[]} args
   * @returns {((error?: unknown, reply?: unknown) => void) | undefined} a callback for the reply, if one is needed
   */
  observe(name, args) {
    const handler = EFFECTS[name] ?? EFFECTS[String(name).toLowerCase()]
    if (handler === undefined && this.#transaction === undefined) return undefined
    if (handler === BEGIN) return this.#begin()
    if (handler === EXECUTE && this.#transaction) return this.#execute()
    if (handler === DISCARD) return this.#discard()

    const effect =
      typeof handler === 'function' ? handler(stringArguments(args()), this) : undefined
    if (this.#transaction === undefined) {
      if (effect) this.#checkpoint()
      return effect && this.#apply(effect)
    }
    this.#transaction.push(effect)
    return undefined
  }

  /** Stops waiting for the replies that are still pending. */
  discardPendingReplies() {
    this.database.discardPendingReplies()
    this.credentials.discardPendingReplies()
  }

  /**
   * Call this on disconnect. The next connection uses the database that the client has recorded.
   */
  lost() {
    this.#transaction = undefined
    this.database.forget()
  }

  /**
   * Call this on a new connection, which uses the client's recorded credentials. They are not reset
   * on disconnect, because an application that sends AUTH itself on each connection will do so
   * again.
   */
  connected() {
    this.credentials.forget()
  }

  #apply({ database, credentials }) {
    const callbacks = []
    if (database !== undefined) callbacks.push(this.database.begin(database))
    if (credentials !== undefined) callbacks.push(this.credentials.begin(credentials))
    return (error) => callbacks.forEach((callback) => callback(!error))
  }

  /** Saves the current state before a command that Redis may reject. */
  #checkpoint() {
    this.database.checkpoint()
    this.credentials.checkpoint()
  }

  #begin() {
    this.#checkpoint()
    const effects = (this.#transaction = [])
    return (error) => {
      if (error && this.#transaction === effects) this.#transaction = undefined
    }
  }

  #discard() {
    this.#transaction = undefined
    return () => {
      this.database.confirm()
      this.credentials.confirm()
    }
  }

  #execute() {
    const callbacks = this.#transaction.map((effect) => effect && this.#apply(effect))
    this.#transaction = undefined
    if (!callbacks.some(Boolean)) return undefined
    return (error, replies) => {
      const succeeded = (index) => !error && Array.isArray(replies) && !isErrorReply(replies[index])
      callbacks.forEach((callback, index) => callback?.(!succeeded(index)))
    }
  }
}

const [BEGIN, EXECUTE, DISCARD] = ['begin', 'execute', 'discard']

/** The effect of each command on the session. */
const EFFECTS = {
  __proto__: null,
  multi: BEGIN,
  exec: EXECUTE,
  discard: DISCARD,
  select: ([database], session) => ({
    // Some clients record an index that Redis will reject, so track the command even then.
    database: isDatabase(database) ? Number(database) : session.database.value,
  }),
  auth: (args) => ({ credentials: parseAuth(args) }),
  hello: (args) => {
    const at = args.findIndex((word) => /^auth$/i.test(word))
    return at < 0 ? undefined : { credentials: parseAuth(args.slice(at + 1, at + 3)) }
  },
  reset: () => ({ database: 0, credentials: {} }),
}

/**
 * Whether Redis parses this as a database index. It rejects anything else and keeps the database.
 */
function isDatabase(text) {
  return /^(0|[1-9]\d*)$/.test(String(text))
}

/**
 * Extracts the credentials from the arguments of AUTH.
 *
 * @param {any[]} args
 * @returns {Credentials}
 */
function parseAuth(args) {
  const [first, second] = stringArguments(args)
  return second === undefined
    ? { username: undefined, password: first }
    : { username: first, password: second }
}

/**
 * Normalizes arguments to strings. Clients accept arrays, buffers, numbers, callbacks and options.
 */
function stringArguments(args) {
  return args
    .flat(Infinity)
    .filter(
      (word) => typeof word !== 'function' && (typeof word !== 'object' || Buffer.isBuffer(word)),
    )
    .map((word) => String(word ?? ''))
}

/** Whether an EXEC result is an error. Clients differ, and node_redis before 2.0 used strings. */
function isErrorReply(reply) {
  return reply instanceof Error || isNativeError(reply) || /^[A-Z]{3,} /.test(String(reply))
}

/**
 * One piece of session state. The last value sent applies immediately, and is reverted if Redis
 * rejects it. It stays in effect until the client's own value changes.
 */
class TrackedValue {
  #clientValue
  #known
  #pending = []
  #count = 0

  /** @param {() => any} clientValue   returns the value according to the client */
  constructor(clientValue) {
    this.#clientValue = clientValue
  }

  /** Whether any change was observed. If not, the client's value is correct and faster to read. */
  get isTracked() {
    return this.#known !== undefined || this.#pending.length > 0
  }

  get value() {
    if (this.#pending.length > 0) return this.#pending.at(-1).value
    const clientValue = this.#clientValue()
    return this.#known && isEqual(clientValue, this.#known.clientValue)
      ? this.#known.value
      : clientValue
  }

  checkpoint() {
    if (this.#pending.length > 0) return
    const { value } = this
    this.#known = { value, clientValue: this.#clientValue(), sequence: this.#count }
  }

  /** Keeps the tracked value in effect, whatever the client's value is now. */
  confirm() {
    if (this.#known) this.#known.clientValue = this.#clientValue()
  }

  /**
   * Records a value that is being sent. Returns a callback that takes whether Redis accepted it.
   */
  begin(value) {
    const change = { value, sequence: ++this.#count }
    this.#pending.push(change)
    return (succeeded) => {
      this.#pending = this.#pending.filter((one) => one !== change)
      if (succeeded && change.sequence > (this.#known?.sequence ?? 0)) this.#known = { ...change }
      this.confirm()
    }
  }

  /** Assumes that the last value sent was accepted, until `forget` is called for the connection. */
  discardPendingReplies() {
    const change = this.#pending.at(-1)
    if (change) this.#known = { ...change, clientValue: this.#clientValue() }
    this.#pending = []
  }

  forget() {
    this.#known = undefined
  }
}

function isEqual(one, other) {
  return (
    one === other ||
    (typeof one === 'object' && typeof other === 'object' && shallowEqual(one, other))
  )
}

/** The session of a client that is not observed yet. */
const UNTRACKED = { database: { isTracked: false }, credentials: { isTracked: false } }

module.exports = { UNTRACKED, Session, isDatabase, parseAuth }
