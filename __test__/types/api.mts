// Code that must compile.

import distLock, { LockError, LockLostError } from 'dist-lock'
import type {
  AcquireOptions,
  Callback,
  Client,
  CloseOptions,
  DistLock,
  Info,
  Lock,
  LockDetails,
  LockErrorCode,
  Options,
  Settings,
  Source,
} from 'dist-lock'

type Equal<A, B> =
  (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false

function expectType<Expected>() {
  return <Actual,>(_value: Actual, _same: Equal<Actual, Expected>) => {}
}

const locks = distLock('redis://localhost:6379')
expectType<DistLock>()(locks, true)
expectType<DistLock>()(new distLock(new URL('memory:')), true)

// Sources
distLock({ host: 'localhost' })
distLock({ path: '/run/redis.sock', db: 2, username: 'ada', password: 'secret' })
distLock({ cluster: ['a'], db: 3 })
distLock({ host: 'localhost', port: 6380, family: 6, tls: true, keyPrefix: 'app:' })
distLock(['redis://a', { host: 'b' }, new URL('redis://c')], { nodeTimeout: 100 })
distLock(['a', 'b', 'c'].map((host) => `redis://${host}`))
distLock({ host: 'localhost', password: () => 'token' })
distLock({ cluster: ['redis://a', 'b:7000', { host: 'c' }], password: 'secret', tls: true })
distLock({ cluster: [new URL('redis://a')], natMap: { 'b:6379': { host: 'c', port: 6379 } } })
distLock({ host: 'localhost', password: async () => 'token' })
distLock({ host: 'localhost', maxRetriesPerRequest: null, retryStrategy: () => 100 })
distLock({ url: 'redis://localhost', connectTimeout: 1000 })
distLock({ socket: { host: 'localhost', port: 6379 }, database: 1, username: 'ada' })
distLock({ rootNodes: [{ url: 'redis://a' }], defaults: { password: 'secret' } })
distLock({ host: 'localhost', credentials: async () => ({ username: 'ada', password: 'token' }) })
distLock({
  host: 'localhost',
  tls: {
    ca: [Buffer.from('PEM'), 'PEM'],
    cert: 'PEM',
    key: Buffer.from('PEM'),
    servername: 'redis.example',
    rejectUnauthorized: true,
    minVersion: 'TLSv1.2',
    maxVersion: 'TLSv1.3',
  },
})

distLock({ sentinels: [{ host: 'a' }, { host: 'b', port: 26380 }], name: 'mymaster' })
distLock({
  sentinels: [{ host: 'a', family: 4 }],
  name: 'mymaster',
  password: async () => 'token',
  sentinelUsername: 'ada',
  sentinelPassword: 'secret',
  sentinelTLS: { ca: 'PEM' },
  tls: true,
  natMap: { '10.0.0.1:6379': { host: 'example.org', port: 7000 } },
})

// Options
distLock('memory:', {
  ttl: 30000,
  retryDelay: 50,
  maxRetries: -1,
  keyPrefix: 'lock:',
  connectTimeout: 10000,
  commandTimeout: 5000,
  failoverSettleTime: 30000,
  minReplicas: 1,
  replicaTimeout: 500,
  autoExtend: true,
  maxHold: 60000,
  maxStall: 5000,
  reentrant: true,
  defaults: { owner: 'web-1', timeout: 2000 } satisfies distLock.Defaults,
})
distLock('memory:', Object.freeze({ ttl: 1000 }) satisfies Options)

// Promises
expectType<Lock | false>()(await locks.acquire('a'), true)
expectType<Lock | false>()(await locks.acquire('a', 'owner'), true)
expectType<Lock | false>()(
  await locks.acquire('a', {
    owner: 'ada',
    ttl: 1000,
    retryDelay: 10,
    maxRetries: 3,
    timeout: 0,
    signal: AbortSignal.timeout(1000),
    autoExtend: true,
    maxHold: Infinity,
    minHold: 1000,
    maxStall: 5000,
  }),
  true,
)
expectType<boolean>()(await locks.releaseLock('a', 'id'), true)
expectType<boolean>()(await locks.extendLock('a', 'id', 1000), true)
expectType<LockDetails | null>()(await locks.getAcquiredLock('a'), true)
expectType<Info>()(await locks.info(), true)
expectType<void>()(await locks.close(), true)
expectType<void>()(await locks.close({ release: true } satisfies CloseOptions), true)
expectType<void>()(await locks.close({ drain: 10000, release: true }), true)
expectType<void>()(await locks.close({ drain: true }), true)

// Callbacks: checking the error narrows the value.
expectType<void>()(
  locks.acquire('a', (error, lock) => {
    if (error) {
      expectType<Error>()(error, true)
      expectType<undefined>()(lock, true)
      return
    }
    expectType<Lock | false>()(lock, true)
  }),
  true,
)
locks.acquire('a', 'owner', (error, lock) => {
  if (error) throw error
  if (!lock) return
  lock.release((error, released) => {
    if (!error) expectType<boolean>()(released, true)
  })
})
locks.acquire('a', { timeout: 0 }, (error: Error | null, lock?: Lock | false) => lock && error)
locks.releaseLock('a', 'id', (error, released) => {
  if (!error) expectType<boolean>()(released, true)
})
locks.extendLock('a', 'id', 1000, (error, extended) => {
  if (!error) expectType<boolean>()(extended, true)
})
locks.getAcquiredLock('a', (error, details) => {
  if (!error) expectType<LockDetails | null>()(details, true)
})
locks.getAcquiredLock('a', () => {})

// A callback that needs only the error may omit the value.
declare function done(error?: any): void
locks.acquire('a', (_, lock) => {
  if (!lock) return
  lock.release((error) => error?.message)
  lock.release(done)
  lock.extend(1000, (error: Error | null) => error)
})
locks.acquire(['a', 'b'], (_, both) => both && both.release((error) => error?.message))
locks.releaseLock('a', 'id', (error) => error?.message)
locks.extendLock('a', 'id', 1000, done)
locks.forceRelease('a', done)
locks.close((error) => error?.message)
locks.close({ release: true }, done)
locks.info((error, info) => {
  if (error) return
  expectType<'queue' | 'classic'>()(info.mode, true)
  expectType<string | undefined>()(info.reason, true)
})

// The lock
const lock = await locks.acquire('a')
if (lock) {
  const { key, id, owner, acquiredOnAttempt, acquireDelay, release, extend } = lock
  expectType<string>()(key, true)
  expectType<string>()(id, true)
  expectType<string>()(owner, true)
  expectType<number>()(acquiredOnAttempt, true)
  expectType<number>()(acquireDelay, true)
  expectType<boolean>()(await release(), true)
  expectType<boolean>()(await extend(1000), true)
  expectType<void>()(
    extend(1000, () => {}),
    true,
  )
  expectType<string>()(lock.resource, true)
  expectType<number | undefined>()(lock.fencingToken, true)
  expectType<number | undefined>()(lock.ttl, true)
  expectType<number>()(lock.remaining, true)
  expectType<'held' | 'suspect' | 'lost' | 'released'>()(lock.state, true)
  expectType<AbortSignal>()(lock.signal, true)
  await fetch('http://localhost', { signal: lock.signal })
}
const details = await locks.getAcquiredLock('a')
if (details) expectType<string | null>()(details.owner, true)

// Explicit resource management
async function block() {
  await using locks = distLock('memory:')
  const acquired = await locks.acquire('a', { timeout: 1000 })
  if (!acquired) return
  await using lock = acquired
  expectType<Lock>()(lock, true)
}

// Errors
try {
  await locks.acquire('a')
} catch (error) {
  if (error instanceof LockError) {
    expectType<LockError>()(error, true)
    expectType<LockErrorCode>()(error.code, true)
    expectType<string | string[] | undefined>()(error.resource, true)
    expectType<string | undefined>()(error.redisCode, true)
    expectType<unknown>()(error.cause, true)
    expectType<string | undefined>()(error.stack, true)
    if (error instanceof LockLostError) expectType<string>()(error.resource, true)
  }
}
expectType<typeof LockError>()(distLock.LockError, true)
if (lock && lock.signal.reason instanceof LockLostError) {
  expectType<'ERR_LOCK_LOST'>()(lock.signal.reason.code, true)
  expectType<'LockLostError'>()(lock.signal.reason.name, true)
  type Reason = 'gone' | 'over' | 'maxHold' | 'maxStall' | 'notAdopted'
  expectType<Reason>()(lock.signal.reason.reason, true)
  expectType<Reason>()(new LockLostError('a', 'maxHold').reason, true)
}
expectType<typeof LockLostError>()(distLock.LockLostError, true)

// Exported type names
const options: AcquireOptions = { timeout: 1000 }
const wrapped = (ownerOrOptions?: string | AcquireOptions) => locks.acquire('a', ownerOrOptions)
expectType<Promise<Lock | false>>()(wrapped(), true)
const sources: Source[] = ['memory:', { host: 'localhost' } satisfies Settings, {} as Client]
const callback: Callback<boolean> = (error, value) => void (value ?? error)
function open(source: distLock.Source): distLock.DistLock {
  return distLock(source)
}
export { options, sources, callback, open, block }

// Web locks
expectType<number>()(await locks.request('a', { permits: 2 }, ({ mode }) => mode.length), true)
await locks.request('a', { maxStall: 5000 }, (lock) => expectType<distLock.WebLock>()(lock, true))
await locks.request('a', { ifAvailable: true, minHold: 60000 }, (lock) => {
  expectType<distLock.WebLock | null>()(lock, true)
})
declare const failure: distLock.RequestError
expectType<'TimeoutError' | 'AbortError'>()(failure.name, true)
expectType<string | string[]>()(failure.resource, true)
expectType<LockErrorCode>()(failure.cause.code, true)

// Web locks with a list of names
const transferred = await locks.request(['a', 'b'] as const, async (both) => {
  expectType<readonly string[]>()(both.names, true)
  expectType<readonly distLock.WebLock[]>()(both.locks, true)
  expectType<number | undefined>()(both.fencingToken, true)
  expectType<AbortSignal>()(both.signal, true)
  expectType<Lock['state']>()(both.state, true)
  return both.remaining
})
expectType<number>()(transferred, true)
await locks.request(new Set(['a', 'b']), (both) => both.names)
await locks.request(new Map([['a', 1]]).keys(), (all) => all.names)
await locks.request(['a', 'b'], { inTurn: true, mode: 'shared' }, (both) => {
  expectType<distLock.MultiWebLock>()(both, true)
})
await locks.request(['a', 'b'], { ifAvailable: true }, (both) => {
  expectType<distLock.MultiWebLock | null>()(both, true)
})

// Leader election
expectType<string | undefined>()(await locks.lead('a', async (lock) => lock.name), true)
await locks.lead(
  'a',
  {
    signal: AbortSignal.abort(),
    owner: 'ada',
    ttl: 5000,
    retryDelay: 10,
    maxHold: 60000,
    maxStall: Infinity,
  },
  (lock) => expectType<distLock.WebLock>()(lock, true),
)

// The fallback overloads are chosen last and do not affect `Parameters`. `any` counts as one name.
locks.acquire(['a', 'b'], { timeout: 0 }, (error, both) => {
  if (!error) expectType<distLock.Locks | false>()(both, true)
})
await locks.request('a' as any, (lock) => expectType<distLock.WebLock>()(lock, true))
await locks.request('a' as any, {}, (lock) => expectType<distLock.WebLock>()(lock, true))
await locks.request('a', {} as any, (lock) => expectType<distLock.WebLock>()(lock, true))
declare const oneOrMore: string | string[]
type Either = distLock.WebLock | distLock.MultiWebLock
await locks.request(oneOrMore, (lock) => expectType<Either>()(lock, true))
await locks.request(oneOrMore, { timeout: 5000 }, (lock) => expectType<Either>()(lock, true))
await locks.request(oneOrMore, { ifAvailable: true }, (lock) =>
  expectType<Either | null>()(lock, true),
)
declare const acquireArguments: Parameters<DistLock['acquire']>
expectType<readonly string[]>()(acquireArguments[0], true)
expectType<Callback<distLock.Locks | false>>()(acquireArguments[2], true)
declare const requestArguments: Parameters<DistLock['request']>
expectType<string>()(requestArguments[0], true)
expectType<(lock: distLock.WebLock | null) => unknown>()(requestArguments[2], true)

// Options may be `undefined`, because programs forward optional values. `Required<…>` still removes
// `undefined`.
declare function absent<T>(): { [K in keyof T]: undefined }
distLock('memory:', absent<Options>())
await locks.acquire('a', absent<AcquireOptions>())
const oneOrSeveral = await locks.acquire('a' as string | string[], { timeout: 0, inTurn: true })
expectType<Lock | distLock.Locks | false>()(oneOrSeveral, true)
if (oneOrSeveral) await oneOrSeveral.release()
await locks.acquire(['a', 'b'], absent<distLock.MultiAcquireOptions>())
await locks.acquire(['a', 'b'], absent<distLock.TogetherOptions>())
await locks.request('a', absent<distLock.RequestOptions>(), () => {})
await locks.request(['a', 'b'], absent<distLock.MultiRequestOptions>(), () => {})
await locks.lead('a', absent<distLock.LeadOptions>(), () => {})
distLock('memory:', { defaults: absent<distLock.Defaults>() })
await locks.close(absent<CloseOptions>())
declare const complete: Required<Options & AcquireOptions & distLock.RequestOptions>
expectType<number>()(complete.ttl, true)
const ownOptions: { ttl?: number; timeout?: number } = {} as AcquireOptions
export { ownOptions }
