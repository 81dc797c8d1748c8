'use strict'

const { createClient } = require('redis')
const { version } = require('redis/package.json')

let client
let isMade = false

/**
 * No library, and the least that takes a lock from one process to the next in their order: an item in a list. If its
 * holder dies, it is gone for ever.
 */
module.exports = {
  name: `an item in a list, redis ${version}`,
  async open(url) {
    client = await createClient({ url }).connect()
  },
  async acquire(resource) {
    const isFirst = !isMade && (await client.set(`made:${resource}`, '', { condition: 'NX' }))
    isMade = true
    if (!isFirst) await client.blPop(`lock:${resource}`, 0)
    return resource
  },
  release: (resource) => client.rPush(`lock:${resource}`, ''),
}
