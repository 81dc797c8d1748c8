'use strict'

// Whatever somebody passes, a lock goes to a server that is named in it, or there is an error.

const assert = require('node:assert/strict')
const { inspect } = require('node:util')
const { test } = require('node:test')
const { toSource } = require('../../lib/config/source.js')
const { Random } = require('../faults/random.js')

const ROUNDS = 5000

/** What belongs into each setting. All servers are called `one`, so any other has been made up. */
const RIGHT = {
  host: 'one',
  path: '/one',
  url: 'redis://one',
  socket: { host: 'one' },
  cluster: [{ host: 'one' }, 'one'],
  rootNodes: [{ url: 'redis://one' }],
  sentinels: [{ host: 'one' }],
  name: 'one',
  port: 7000,
  db: 0,
  database: 0,
  tls: true,
  password: 'one',
  natMap: {},
  lazyConnect: true,
  memory: 'one',
}
const NAMES = Object.keys(RIGHT)

/** What people have by mistake, or because a variable is missing. */
const WRONG = [undefined, null, '', false, 0, true, 'undefined', [], {}, () => 'one', [undefined]]

/** Some settings, each with what belongs there or with anything else. */
function settings(chance, depth = 2) {
  const made = {}
  for (let count = chance.between(0, 4); count > 0; count--) {
    const name = chance.oneOf(NAMES)
    made[name] = chance.is(0.6) ? RIGHT[name] : anything(chance, depth)
  }
  return made
}

function anything(chance, depth) {
  const inner = depth > 0 ? settings(chance, depth - 1) : {}
  return chance.oneOf([inner, [inner], RIGHT[chance.oneOf(NAMES)], chance.oneOf(WRONG)])
}

/** The same in other objects. */
const DISGUISES = [
  (made) => made,
  (made) => Object.create(made),
  (made) => Object.assign(Object.create(null), made),
  (made) => new Proxy(made, {}),
  (made) => new Proxy({}, { get: (_, name) => made[name] }),
  (made) => new Proxy(() => {}, { get: (_, name) => made[name] }),
  (made) => [made, 'memory:other'],
]

const PLACES = ['host', 'path', 'url', 'socket', 'cluster', 'rootNodes', 'sentinels']

/** A node of a Cluster that names no place at all is one of localhost. */
function hasLocalNode({ cluster }) {
  const namesNone = (node) => !PLACES.some((name) => name in Object(node))
  return Array.isArray(cluster) && cluster.some(namesNone)
}

function serversOf({ members, memory, path, host, cluster, sentinels }) {
  if (members) return members.flatMap(serversOf).filter((server) => server !== 'other')
  const { addresses } = cluster ?? sentinels ?? { addresses: [{ host }] }
  return memory === undefined && path === undefined
    ? addresses.map((one) => one.host)
    : [memory ?? path]
}

test('no server is made up, whatever the settings are', () => {
  const chance = new Random(1)
  let accepted = 0
  for (let round = 0; round < ROUNDS; round++) {
    const made = settings(chance)
    const input = chance.oneOf(DISGUISES)(made)
    let source
    try {
      source = toSource(input)
    } catch (error) {
      assert.ok(
        error instanceof TypeError && /^Expected |^TLS |^The TLS /.test(error.message),
        `${inspect(made, { depth: 9 })}: ${error.stack}`,
      )
      continue
    }
    accepted++
    const servers = serversOf(source.settings())
    assert.ok(
      servers.every((server) => {
        return server.endsWith('one') || (server === 'localhost' && hasLocalNode(made))
      }),
      `${inspect(made, { depth: 9 })} led to ${servers}`,
    )
  }
  assert.ok(accepted > ROUNDS / 20, `only ${accepted} were accepted`)
})
