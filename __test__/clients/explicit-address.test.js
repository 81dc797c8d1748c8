'use strict'

// Property test: for any input, locks go to a server that the input names, or the input is rejected.

const assert = require('node:assert/strict')
const { inspect } = require('node:util')
const { test } = require('node:test')
const { toSource } = require('../../lib/config/source.js')
const { Random } = require('../faults/random.js')

const ROUNDS = 5000

/** A valid value for each setting. Every server is called `one`, so any other name did not come from the input. */
const VALID = {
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
const NAMES = Object.keys(VALID)

/** Values that result from a mistake or a missing environment variable. */
const INVALID = [undefined, null, '', false, 0, true, 'undefined', [], {}, () => 'one', [undefined]]

/** Generates random settings, each with a valid or an arbitrary value. */
function settings(random, depth = 2) {
  const generated = {}
  for (let count = random.between(0, 4); count > 0; count--) {
    const name = random.oneOf(NAMES)
    generated[name] = random.is(0.6) ? VALID[name] : anything(random, depth)
  }
  return generated
}

function anything(random, depth) {
  const inner = depth > 0 ? settings(random, depth - 1) : {}
  return random.oneOf([inner, [inner], VALID[random.oneOf(NAMES)], random.oneOf(INVALID)])
}

/** Ways to wrap the same settings in another kind of object. */
const WRAPPERS = [
  (generated) => generated,
  (generated) => Object.create(generated),
  (generated) => Object.assign(Object.create(null), generated),
  (generated) => new Proxy(generated, {}),
  (generated) => new Proxy({}, { get: (_, name) => generated[name] }),
  (generated) => new Proxy(() => {}, { get: (_, name) => generated[name] }),
  (generated) => [generated, 'memory:other'],
]

const ADDRESS_KEYS = ['host', 'path', 'url', 'socket', 'cluster', 'rootNodes', 'sentinels']

/** A Cluster node without any address defaults to localhost. */
function hasLocalNode({ cluster }) {
  const hasNoAddress = (node) => !ADDRESS_KEYS.some((name) => name in Object(node))
  return Array.isArray(cluster) && cluster.some(hasNoAddress)
}

function serversOf({ nodes, memory, path, host, cluster, sentinels }) {
  if (nodes) return nodes.flatMap(serversOf).filter((server) => server !== 'other')
  const { addresses } = cluster ?? sentinels ?? { addresses: [{ host }] }
  return memory === undefined && path === undefined
    ? addresses.map((one) => one.host)
    : [memory ?? path]
}

test('arbitrary settings never resolve to a server that they do not name', () => {
  const random = new Random(1)
  let accepted = 0
  for (let round = 0; round < ROUNDS; round++) {
    const generated = settings(random)
    const input = random.oneOf(WRAPPERS)(generated)
    let source
    try {
      source = toSource(input)
    } catch (error) {
      assert.ok(
        // A validation error, not a TypeError from a bug.
        error instanceof TypeError && /^expected |\bTLS\b/i.test(error.message),
        `${inspect(generated, { depth: 9 })}: ${error.stack}`,
      )
      continue
    }
    accepted++
    const servers = serversOf(source.settings())
    assert.ok(
      servers.every((server) => {
        return server.endsWith('one') || (server === 'localhost' && hasLocalNode(generated))
      }),
      `${inspect(generated, { depth: 9 })} led to ${servers}`,
    )
  }
  assert.ok(accepted > ROUNDS / 20, `only ${accepted} were accepted`)
})
