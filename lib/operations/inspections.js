'use strict'

// The calls that change nothing.

const { Call } = require('./calls.js')
const { performance } = require('../runtime/clock.js')
const { Lock } = require('./lock.js')
const { OPERATIONS } = require('../binding/protocol.js')

/** Finds out who holds a lock. */
class Read extends Call {
  operation = OPERATIONS.READ
  asked = performance.now()

  held(id, owner, left, token) {
    const lock = new Lock(this, id, owner, token || undefined)
    Lock.setSnapshot(lock, left - (performance.now() - this.asked))
    return lock
  }
}

/** Lists who holds and who waits for one resource. The answer comes in parts, each a text. */
class List extends Call {
  operation = OPERATIONS.LIST

  /** @param {(text: string) => void} part   takes each of them; must not throw */
  constructor(manager, resource, part) {
    super(manager, resource)
    this.part = part
  }
}

/** The same for all resources that begin with a text: looks through the whole database. */
class Query extends List {
  operation = OPERATIONS.QUERY
}

/** Finds out how waiting works. */
class Info extends Call {
  operation = OPERATIONS.MODE

  mode(reason) {
    const mode = reason === undefined ? { mode: 'queue' } : { mode: 'classic', reason }
    return this.locker.isCluster ? { ...mode, cluster: true } : mode
  }
}

/** Asks the server about itself. */
class Describe extends Call {
  operation = OPERATIONS.DESCRIBE
}

module.exports = { Describe, Info, List, Query, Read }
