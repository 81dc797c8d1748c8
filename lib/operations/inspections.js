'use strict'

// The read-only calls.

const { Call } = require('./calls.js')
const { performance } = require('../runtime/clock.js')
const { Lock } = require('./lock.js')
const { OPERATIONS } = require('../binding/protocol.js')

/** Reads the holder of a lock. */
class Read extends Call {
  operation = OPERATIONS.READ
  startedAt = performance.now()

  held(id, owner, left, token) {
    const lock = new Lock(this, id, owner, token || undefined)
    Lock.setSnapshot(lock, left - (performance.now() - this.startedAt))
    return lock
  }
}

/** Lists the holders and waiters of one resource. The result arrives in parts, each a string. */
class List extends Call {
  operation = OPERATIONS.LIST

  /**
   * @param {import('../api/manager.js').Manager} manager
   * @param {string} resource
   * @param {(text: string) => void} part   receives each part; must not throw
   */
  constructor(manager, resource, part) {
    super(manager, resource)
    this.part = part
  }
}

/** Lists the holders and waiters of all resources with a prefix. Scans the whole database. */
class Query extends List {
  operation = OPERATIONS.QUERY
}

/** A short request that completes only while a `Query` can make progress. */
class ProbeScan extends Call {
  operation = OPERATIONS.PROBE_SCAN
}

/** Reads the waiting mode: `queue` or `classic` (polling). */
class Info extends Call {
  operation = OPERATIONS.MODE

  mode(reason) {
    const mode = reason === undefined ? { mode: 'queue' } : { mode: 'classic', reason }
    return this.locker.isCluster ? { ...mode, cluster: true } : mode
  }
}

/** Reads the server's description of itself. */
class Describe extends Call {
  operation = OPERATIONS.DESCRIBE
}

/** Reads the servers' `CLIENT LIST`. The result is empty if none of them provides it. */
class ClientList extends Call {
  operation = OPERATIONS.CLIENT_LIST
}

module.exports = { ClientList, Describe, Info, List, ProbeScan, Query, Read }
