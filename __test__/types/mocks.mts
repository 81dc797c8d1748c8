// Mocks and indirect calls in users' code. Their types derive from a method's last overload, so
// adding or reordering overloads can break them although every direct call still compiles.

import { promisify } from 'node:util'
import type { DistLock, Lock } from 'dist-lock'

type Method = (...args: any[]) => unknown

/** Models the spies of Jest and Vitest. */
interface Spy<F extends Method> {
  mockImplementation(fake: (...args: Parameters<F>) => ReturnType<F>): this
  mockReturnValue(result: ReturnType<F>): this
  mockResolvedValue(value: ReturnType<F> extends PromiseLike<infer Value> ? Value : never): this
}
declare function spyOn<K extends string, T extends Record<K, Method>>(object: T, key: K): Spy<T[K]>

/** Models helpers that build a mock from some of its members. */
declare function createMock<T>(members: {
  [K in keyof T]?: T[K] extends Method ? (...args: Parameters<T[K]>) => ReturnType<T[K]> : T[K]
}): T

declare const locks: DistLock
declare const lock: Lock

// The cast of docs/recipes.md.
spyOn(locks, 'acquire').mockResolvedValue(false as never)
spyOn(locks, 'acquire').mockResolvedValue(lock as never)
spyOn(lock, 'release').mockResolvedValue(true as never)
// @ts-expect-error the last overload takes a callback, and returns nothing
spyOn(locks, 'acquire').mockResolvedValue(false)

// Results that need no cast.
spyOn(locks, 'close').mockResolvedValue(undefined)
spyOn(locks, 'acquire').mockReturnValue(undefined)
spyOn(lock, 'release').mockReturnValue(undefined)

// Fakes that return a promise.
spyOn(locks, 'acquire').mockImplementation(async () => false)
spyOn(locks, 'acquire').mockImplementation(async () => lock)
spyOn(locks, 'releaseLock').mockImplementation(async () => true)
spyOn(locks, 'extendLock').mockImplementation(async () => false)
spyOn(locks, 'forceRelease').mockImplementation(async () => {})
spyOn(locks, 'getAcquiredLock').mockImplementation(async () => null)
spyOn(locks, 'info').mockImplementation(async () => ({ mode: 'queue' }))
spyOn(lock, 'release').mockImplementation(async () => {})
spyOn(lock, 'extend').mockImplementation(async () => true)
createMock<Lock>({ id: 'id', release: async () => true, extend: async () => true })
createMock<DistLock>({ acquire: async () => lock, close: async () => {} })

// Fakes that call back.
spyOn(locks, 'acquire').mockImplementation((_names, _owner, done) => done(null, false))
spyOn(locks, 'releaseLock').mockImplementation((_name, _id, done) => done(null))
spyOn(locks, 'extendLock').mockImplementation((_name, _id, _ttl, done) => done(null))
spyOn(locks, 'forceRelease').mockImplementation((_name, done) => done(null))
spyOn(locks, 'getAcquiredLock').mockImplementation((_name, done) => done(null, null))
spyOn(locks, 'info').mockImplementation((done) => done(null, { mode: 'queue' }))
spyOn(lock, 'release').mockImplementation((done) => done(null))
spyOn(lock, 'extend').mockImplementation((_ttl, done) => done(null))

// Indirect calls.
declare const done: () => void
lock.release.call(lock, done)
lock.extend.apply(lock, [1000, done])
locks.releaseLock.bind(locks, 'report', lock.id)(done)
await promisify(locks.releaseLock)('report', lock.id)
