// Code that must not compile.

import distLock from 'dist-lock'

// @ts-expect-error a source is needed
distLock()
// @ts-expect-error a number is not a source
distLock(7)
// @ts-expect-error null is not a source
distLock(null)
// @ts-expect-error settings need a host or a path
distLock({})
// @ts-expect-error lists of servers cannot be nested
distLock([['redis://a', 'redis://b'], 'redis://c'])
// @ts-expect-error nodeTimeout is a number
distLock(['redis://a', 'redis://b', 'redis://c'], { nodeTimeout: '1s' })
// @ts-expect-error a port is a number
distLock({ host: 'localhost', port: '6379' })
// @ts-expect-error tls is not a string
distLock({ host: 'localhost', tls: 'yes' })
// @ts-expect-error it is either a host or a socket
distLock({ host: 'localhost', path: '/run/redis.sock' })
// @ts-expect-error a socket has no TLS
distLock({ path: '/run/redis.sock', tls: true })
// @ts-expect-error sentinels need the primary's name
distLock({ sentinels: [{ host: 'a' }] })
// @ts-expect-error sentinels and host are mutually exclusive
distLock({ sentinels: [{ host: 'a' }], name: 'mymaster', host: 'b' })
// @ts-expect-error it is either a host or a Cluster
distLock({ host: 'localhost', cluster: ['a'] })
// @ts-expect-error a database is a number
distLock({ cluster: ['a'], db: 'one' })
// @ts-expect-error a misspelt setting
distLock({ host: 'localhost', pasword: 'secret' })

// @ts-expect-error a ttl is a number
distLock('memory:', { ttl: '30s' })
// @ts-expect-error a misspelt option
distLock('memory:', { maxRetrys: 3 })
// @ts-expect-error timeout is an option of acquire, not of the manager
distLock('memory:', { timeout: 1000 })

// @ts-expect-error minReplicas is a number
distLock('memory:', { minReplicas: true })
// @ts-expect-error autoExtend is a boolean
distLock('memory:', { autoExtend: 1000 })
// @ts-expect-error maxHold is a number
distLock('memory:', { maxHold: '1m' })
// @ts-expect-error maxStall is a number
distLock('memory:', { maxStall: true })
// @ts-expect-error minHold is an option of a call, not of the manager
distLock('memory:', { minHold: 1000 })
// @ts-expect-error reentrant is a boolean
distLock('memory:', { reentrant: 1 })
// @ts-expect-error defaults has only owner and timeout
distLock('memory:', { defaults: { ttl: 1000 } })

const locks = distLock('memory:')

// @ts-expect-error a resource is needed
void locks.acquire()
// @ts-expect-error a resource is a string
void locks.acquire(42)
// @ts-expect-error an owner is a string
void locks.acquire('a', 42)
// @ts-expect-error a signal is not a boolean
void locks.acquire('a', { signal: true })
// @ts-expect-error keyPrefix is an option of the manager
void locks.acquire('a', { keyPrefix: 'x:' })
// @ts-expect-error a callback is a function
void locks.acquire('a', 'owner', 'callback')
// @ts-expect-error an id is needed
void locks.releaseLock('a')
// @ts-expect-error milliseconds are needed
void locks.extendLock('a', 'id')
// @ts-expect-error release is a boolean
void locks.close({ release: 'all' })
// @ts-expect-error drain is a number or a boolean
void locks.close({ drain: '10s' })

// @ts-expect-error reentrant is an option of the manager
void locks.request('a', { reentrant: true }, () => {})
// @ts-expect-error a list has names, not a name
void locks.request(['a', 'b'], (both) => both.name)
// @ts-expect-error the locks may be null
void locks.request(['a', 'b'], { ifAvailable: true }, (both) => both.names)
// @ts-expect-error lead needs a callback
void locks.lead('a', { ttl: 5000 })
// @ts-expect-error lead takes one name
void locks.lead(['a', 'b'], () => {})
// @ts-expect-error lead waits without a time limit
void locks.lead('a', { timeout: 1000 }, () => {})
// @ts-expect-error lead has no minHold
void locks.lead('a', { minHold: 1000 }, () => {})

const lock = await locks.acquire('a')
// @ts-expect-error the result may be false
void lock.release()

const details = await locks.getAcquiredLock('a')
// @ts-expect-error the result may be null
void details.release()
// @ts-expect-error acquireDelay is not stored in Redis
void details?.acquireDelay
// @ts-expect-error state is known only to the holder
void details?.state
// @ts-expect-error fencingToken is read-only
if (lock) lock.fencingToken = 5

locks.acquire('a', (error, lock) => {
  // @ts-expect-error there is no lock with an error
  if (error && lock) lock.release()
})

// @ts-expect-error the error comes first
locks.releaseLock('a', 'id', (released: boolean) => released)

// @ts-expect-error an unknown error code
new distLock.LockError('text', { code: 'ERR_LOCK_NO_SUCH' })
