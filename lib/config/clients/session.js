'use strict'

// What a client does not say is heard. Some forget a `SELECT` or an `AUTH` of a transaction or a raw command, and
// some believe one that Redis refused. So each command that changes the session is heard, with its answer, and what
// is known ends with the connection: the next one is as the client believes. No other command of the client is touched.

const { isNativeError } = require('node:util').types
const { shallowEqual } = require('../objects.js')

/**
 * What a program has told the connection of its client, and the client does not say: that a raw command or a
 * transaction selected a database or changed the user, or that one it believes in was refused.
 */
class Session {
  /** What the commands of an open transaction will do, in their order. */
  #transaction

  /**
   * @param {() => number | undefined} database   the one that the client believes in
   * @param {() => Login} login
   *
   * @typedef {{ username?: string, password?: string, credentials?: () => unknown }} Login
   */
  constructor(database, login) {
    this.database = new Told(database)
    this.login = new Told(login)
  }

  /**
   * To be called with each command before it leaves.
   *
   * @param {string | Buffer} name
   * @param {() => any[]} args
   * @returns {((error?: unknown, reply?: unknown) => void) | undefined} what to call with the answer, if that matters
   */
  observe(name, args) {
    const does = DOES[name] ?? DOES[String(name).toLowerCase()]
    if (does === undefined && this.#transaction === undefined) return undefined
    if (does === BEGIN) return this.#begin()
    if (does === EXECUTE && this.#transaction) return this.#execute()
    if (does === DISCARD) return this.#discard()

    const effect = typeof does === 'function' ? does(words(args()), this) : undefined
    if (this.#transaction === undefined) {
      if (effect) this.#remember()
      return effect && this.#tell(effect)
    }
    this.#transaction.push(effect)
    return undefined
  }

  /** What Redis has not answered yet no longer counts. */
  discardPendingReplies() {
    this.database.discardPendingReplies()
    this.login.discardPendingReplies()
  }

  /** The connection is gone. The next one is in the database that the client believes in. */
  lost() {
    this.#transaction = undefined
    this.database.forget()
  }

  /**
   * There is a new connection, and the client logs in as who it believes to be. Not sooner: programs that log in by
   * themselves, at each connection, do so again.
   */
  connected() {
    this.login.forget()
  }

  #tell({ database, login }) {
    const ends = []
    if (database !== undefined) ends.push(this.database.tell(database))
    if (login !== undefined) ends.push(this.login.tell(login))
    return (error) => ends.forEach((end) => end(!error))
  }

  /** What is so before something is said that may be refused. */
  #remember() {
    this.database.remember()
    this.login.remember()
  }

  #begin() {
    this.#remember()
    const effects = (this.#transaction = [])
    return (error) => {
      if (error && this.#transaction === effects) this.#transaction = undefined
    }
  }

  #discard() {
    this.#transaction = undefined
    return () => {
      this.database.confirm()
      this.login.confirm()
    }
  }

  #execute() {
    const ends = this.#transaction.map((effect) => effect && this.#tell(effect))
    this.#transaction = undefined
    if (!ends.some(Boolean)) return undefined
    return (error, replies) => {
      const isDone = (index) => !error && Array.isArray(replies) && !isRefusal(replies[index])
      ends.forEach((end, index) => end?.(!isDone(index)))
    }
  }
}

const [BEGIN, EXECUTE, DISCARD] = ['begin', 'execute', 'discard']

/** What commands do to a session. */
const DOES = {
  __proto__: null,
  multi: BEGIN,
  exec: EXECUTE,
  discard: DISCARD,
  select: ([database], session) => ({
    // Some clients believe in what Redis will refuse, so it matters even then.
    database: isDatabase(database) ? Number(database) : session.database.value,
  }),
  auth: (args) => ({ login: loginOf(args) }),
  hello: (args) => {
    const at = args.findIndex((word) => /^auth$/i.test(word))
    return at < 0 ? undefined : { login: loginOf(args.slice(at + 1, at + 3)) }
  },
  reset: () => ({ database: 0, login: {} }),
}

/** Whether this is how Redis reads the number of a database; it refuses anything else, and stays where it is. */
function isDatabase(text) {
  return /^(0|[1-9]\d*)$/.test(String(text))
}

/**
 * What an AUTH says.
 *
 * @param {any[]} args
 * @returns {Login}
 */
function loginOf(args) {
  const [first, second] = words(args)
  return second === undefined
    ? { username: undefined, password: first }
    : { username: first, password: second }
}

/** Clients accept lists, buffers and numbers; and a callback or options among the arguments. */
function words(args) {
  return args
    .flat(Infinity)
    .filter(
      (word) => typeof word !== 'function' && (typeof word !== 'object' || Buffer.isBuffer(word)),
    )
    .map((word) => String(word ?? ''))
}

/** Errors in a transaction have been made in several ways; before 2.0, node_redis had them as texts. */
function isRefusal(reply) {
  return reply instanceof Error || isNativeError(reply) || /^[A-Z]{3,} /.test(String(reply))
}

/**
 * One thing that a connection is told. What it was told last counts, even before Redis answers, and no longer if Redis
 * refuses; until the client believes something new.
 */
class Told {
  #believed
  #known
  #unanswered = []
  #count = 0

  /** @param {() => any} believed */
  constructor(believed) {
    this.#believed = believed
  }

  /** Whether it was told anything; if not, the client is right, and quicker to ask. */
  get isTold() {
    return this.#known !== undefined || this.#unanswered.length > 0
  }

  get value() {
    if (this.#unanswered.length > 0) return this.#unanswered.at(-1).value
    const believed = this.#believed()
    return this.#known && isEqual(believed, this.#known.believed) ? this.#known.value : believed
  }

  remember() {
    if (this.#unanswered.length > 0) return
    const { value } = this
    this.#known = { value, believed: this.#believed(), number: this.#count }
  }

  /** What is known is so, whatever the client believes by now. */
  confirm() {
    if (this.#known) this.#known.believed = this.#believed()
  }

  /** @returns {(isDone: boolean) => void} to be called with the outcome */
  tell(value) {
    const said = { value, number: ++this.#count }
    this.#unanswered.push(said)
    return (isDone) => {
      this.#unanswered = this.#unanswered.filter((one) => one !== said)
      if (isDone && said.number > (this.#known?.number ?? 0)) this.#known = { ...said }
      this.confirm()
    }
  }

  /** What was said last counts until it is forgotten with the connection. */
  discardPendingReplies() {
    const said = this.#unanswered.at(-1)
    if (said) this.#known = { ...said, believed: this.#believed() }
    this.#unanswered = []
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

/** Of a client that nobody listens to yet. */
const SILENT = { database: { isTold: false }, login: { isTold: false } }

module.exports = { SILENT, Session, isDatabase, loginOf }
