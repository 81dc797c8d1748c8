'use strict'

const assert = require('node:assert/strict')
const channels = require('node:diagnostics_channel')
const fs = require('node:fs')
const path = require('node:path')
const { test } = require('node:test')
const ts = require('typescript')
const distLock = require('../..')
const { eventually } = require('../support/outcome.js')
const { freePort } = require('../support/redis.js')
const { filesUnder, namesIn } = require('../support/sources.js')

const ROOT = path.join(__dirname, '../..')
const asyncDispose = Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose')
const index = declarations('index.d.ts')
const source = declarations('types/source.d.ts')
const diagnostics = declarations('types/diagnostics.d.ts')
const web = declarations('types/web-locks.d.ts')

test('index.d.ts declares exactly the exports of the package', () => {
  assert.deepEqual(members(index, 'DistLockFactory'), Object.keys(distLock).sort())
})

test('index.d.ts declares exactly the methods of a manager', () => {
  const locks = distLock('memory:')

  assert.deepEqual(members(index, 'DistLock'), Object.keys(locks).sort())
  assert.equal(typeof locks[asyncDispose], 'function')
})

test('index.d.ts declares exactly the properties of a lock', async () => {
  const locks = distLock('memory:')

  const lock = await locks.acquire('properties')
  const details = await locks.getAcquiredLock('properties')
  await lock.release()

  const inherited = Object.getOwnPropertyNames(Object.getPrototypeOf(lock))
  assert.deepEqual(members(index, 'Lock'), [...Object.keys(lock), ...inherited].sort())
  assert.equal(typeof lock[asyncDispose], 'function')
  const getters = ['fencingToken', 'remaining', 'resource']
  assert.deepEqual(members(index, 'LockDetails'), [...Object.keys(details), ...getters].sort())
  assert.equal(details.resource, 'properties')
  assert.equal(details.fencingToken, lock.fencingToken)
  assert.ok(details.remaining > 0 && details.remaining <= 30000)
})

test('web-locks.d.ts declares exactly the options that request reads', async () => {
  const options = recorder()

  await distLock('memory:').request('options', options.proxy, () => {})

  assert.deepEqual(members(web, 'RequestOptions'), options.names())
})

test('web-locks.d.ts declares exactly the options that request reads for a list', async () => {
  const options = recorder()

  await distLock('memory:').request(['options', 'list'], options.proxy, () => {})

  assert.deepEqual(members(web, 'MultiRequestOptions'), options.names())
})

test('index.d.ts declares exactly the options that lead reads', async () => {
  const options = recorder()

  await distLock('memory:').lead('options', options.proxy, () => {})

  assert.deepEqual(members(index, 'LeadOptions'), options.names())
})

test('web-locks.d.ts declares exactly the properties of what request passes for a list', async () => {
  await distLock('memory:').request(['properties', 'list'], (locks) => {
    const names = []
    for (let object = locks; object !== Object.prototype; object = Object.getPrototypeOf(object))
      names.push(...Object.getOwnPropertyNames(object))
    const declared = members(web, 'MultiWebLock')
    assert.deepEqual(declared, names.filter((name) => name !== 'constructor').sort())
  })
})

test('web-locks.d.ts declares exactly the properties of the lock that request passes', async () => {
  await distLock('memory:').request('properties', (lock) => {
    const names = Object.getOwnPropertyNames(Object.getPrototypeOf(lock))
    const declared = members(web, 'WebLock')
    assert.deepEqual(declared, names.filter((name) => name !== 'constructor').sort())
  })
})

test('web-locks.d.ts declares exactly the properties that query returns', async () => {
  const locks = distLock('memory:')
  const [held, waits] = [{ permits: 1 }, { permits: 1, timeout: 20_000 }]
  const lock = await locks.acquire('a', held)
  const next = locks.acquire('a', waits)

  let snapshot
  await eventually(async () => (snapshot = await locks.query()).pending.length === 1, 'it waits')
  await lock.release()
  await (await next).release()

  assert.deepEqual(members(web, 'LockSnapshot'), Object.keys(snapshot).sort())
  assert.deepEqual(members(web, 'HeldLock'), Object.keys(snapshot.held[0]).sort())
  assert.deepEqual(members(web, 'PendingLock'), Object.keys(snapshot.pending[0]).sort())
})

test('index.d.ts declares exactly the four lock states', () => {
  const state = index.checker
    .getDeclaredTypeOfSymbol(index.symbols.get('Lock'))
    .getProperty('state')
  const { types } = index.checker.getTypeOfSymbol(state)

  const declared = types.map(({ value }) => value).sort()
  assert.deepEqual(declared, ['held', 'lost', 'released', 'suspect'])
})

test('diagnostics.d.ts declares exactly the fields of stats()', () => {
  const stats = distLock('memory:').stats()

  assert.deepEqual(members(diagnostics, 'Stats'), Object.keys(stats).sort())
  for (const histogram of [stats.wait, stats.hold])
    assert.deepEqual(members(diagnostics, 'Histogram'), Object.keys(histogram).sort())
})

test('diagnostics.d.ts declares exactly the fields of each published message', async (t) => {
  const published = {}
  for (const name of ['grant', 'release', 'extend', 'lost', 'connection', 'tracing']) {
    const channel = name === 'tracing' ? 'tracing:dist-lock:acquire:asyncEnd' : `dist-lock:${name}`
    const listen = (message) => Object.assign((published[name] ??= {}), message)
    channels.subscribe(channel, listen)
    t.after(() => channels.unsubscribe(channel, listen))
  }
  const locks = distLock('memory:')

  const lock = await locks.acquire('a', { ttl: 60000 })
  await lock.extend(50)
  await eventually(() => published.lost, 'a loss')
  await lock.release()
  await locks.close()
  await assert.rejects(locks.acquire('a'))
  await assert.rejects(locks.extendLock('a', 'id', 1))
  await assert.rejects(locks.releaseLock('a', 'id'))
  const offline = distLock(`redis://127.0.0.1:${await freePort()}`, { connectTimeout: 10 })
  await assert.rejects(offline.acquire('a'))
  await eventually(() => published.connection, 'no connection')

  const types = {
    grant: 'GrantMessage',
    release: 'ReleaseMessage',
    extend: 'ExtendMessage',
    lost: 'LostMessage',
    connection: 'ConnectionMessage',
    tracing: 'AcquireContext',
  }
  for (const [name, type] of Object.entries(types))
    assert.deepEqual(members(diagnostics, type), Object.keys(published[name]).sort(), name)
})

test('index.d.ts declares exactly the options that close reads', async () => {
  const options = recorder()

  await distLock('memory:').close(options.proxy)

  assert.deepEqual(members(index, 'CloseOptions'), options.names())
})

test('index.d.ts declares every property that info returns', async () => {
  const names = members(index, 'Info')

  for (const name of Object.keys(await distLock('memory:').info())) assert.ok(names.includes(name))
})

test('every property of a LockLostError in index.d.ts exists', () => {
  const error = new distLock.LockLostError('a', 'over')

  const others = ['cause', 'redisCode', 'wanted', 'got']
  for (const name of members(index, 'LockLostError')) {
    if (!others.includes(name)) assert.notEqual(error[name], undefined, name)
  }
})

test('every property of a LockError in index.d.ts exists', () => {
  const replicas = { wanted: 2, got: 1 }
  const redis = { code: 'ERR_LOCK_REDIS', redisCode: 'OOM' }
  const details = { ...redis, resource: 'a', ...replicas, cause: new Error() }
  const error = new distLock.LockError('text', details)

  for (const name of members(index, 'LockError')) assert.notEqual(error[name], undefined, name)
})

test('index.d.ts declares exactly the error codes in the source', () => {
  const files = ['lib', 'src'].flatMap((directory) => filesUnder(path.join(ROOT, directory)))
  const text = files.map((file) => fs.readFileSync(file, 'utf8')).join()
  const used = new Set(text.match(/\bERR_LOCK_[A-Z]+(_[A-Z]+)*\b/g))

  const { types } = index.checker.getDeclaredTypeOfSymbol(index.symbols.get('LockErrorCode'))
  const declared = types.map(({ value }) => value)

  assert.deepEqual(declared.sort(), [...used].sort())
})

test('index.d.ts declares exactly the options that a manager and acquire read', async () => {
  const options = recorder()
  const own = recorder()
  const locks = distLock('memory:', options.proxy)

  const lock = await locks.acquire('options', own.proxy)
  await lock.release()
  await locks.request('options', () => {}) // reads `reentrant`

  assert.deepEqual(members(index, 'Options'), options.names())
  assert.deepEqual(members(index, 'AcquireOptions'), own.names())
})

test('the defaults in index.d.ts match those written into the options', () => {
  const options = {}
  distLock('memory:', options)

  for (const [name, value] of Object.entries(options)) {
    assert.equal(defaultOf(index, 'Options', name), inspect(value), name)
  }
})

test('every setting in source.d.ts is accepted, and an unknown one is rejected', () => {
  const names = new Set([...members(source, 'HostSettings'), ...members(source, 'SocketSettings')])
  const open = (name) => distLock({ [name]: undefined, host: 'localhost' })
  const openCluster = (name) => distLock({ [name]: undefined, cluster: ['localhost'] })

  for (const name of names) assert.doesNotThrow(() => open(name), name)
  for (const name of members(source, 'ClusterSettings')) {
    if (name !== 'cluster') assert.doesNotThrow(() => openCluster(name), name)
  }
  assert.throws(() => distLock({ another: 1, host: 'localhost' }), TypeError)
})

test('every TLS option in source.d.ts is read and accepted', () => {
  const files = namesIn(path.join(ROOT, 'lib/config/tls')).map((file) => `lib/config/tls/${file}`)
  const texts = ['lib/config/tls.js', ...files].map((file) =>
    fs.readFileSync(path.join(ROOT, file), 'utf8'),
  )
  const isRead = (name) => texts.some((text) => new RegExp(`[{,.] ?${name}\\b`).test(text))

  for (const name of members(source, 'TlsSettings')) {
    assert.ok(isRead(name), name)
    assert.doesNotThrow(() => distLock({ host: 'localhost', tls: { [name]: undefined } }), name)
  }
})

/** The exported symbols of a declaration file, by name. */
function declarations(file) {
  const name = path.join(ROOT, file)
  const program = ts.createProgram([name], { types: [], target: ts.ScriptTarget.ES2022 })
  const checker = program.getTypeChecker()
  const exported = checker.getExportsOfModule(
    checker.getSymbolAtLocation(program.getSourceFile(name)),
  )
  return { checker, symbols: new Map(exported.map((symbol) => [symbol.name, symbol])) }
}

/** The sorted property names of a type, without symbol keys. */
function members({ checker, symbols }, type) {
  return checker
    .getDeclaredTypeOfSymbol(symbols.get(type))
    .getProperties()
    .map(({ name }) => name)
    .filter((name) => !name.startsWith('__@'))
    .sort()
}

function defaultOf({ checker, symbols }, type, name) {
  const property = checker.getDeclaredTypeOfSymbol(symbols.get(type)).getProperty(name)
  const tag = property.getJsDocTags(checker).find((tag) => tag.name === 'default')
  return ts.displayPartsToString(tag.text)
}

function inspect(value) {
  return typeof value === 'string' ? `'${value}'` : String(value)
}

/** An object that records which of its properties were read. */
function recorder() {
  const names = new Set()
  const proxy = new Proxy(
    {},
    {
      get(target, name) {
        if (typeof name === 'string') names.add(name)
        return Reflect.get(target, name)
      },
    },
  )
  return { proxy, names: () => [...names].sort() }
}
