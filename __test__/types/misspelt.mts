// Each call has a misspelt option, and the compiler's error must point at it.

import distLock from 'dist-lock'

const locks = distLock('memory:')

void locks.acquire('a', { tll: 1000 })
void locks.acquire(['a', 'b'], { inTurn: true, tll: 1000 })
locks.acquire('a', { tll: 1000 }, () => {})
locks.acquire('a', { tll: 1000 }, (error, lock) => error ?? lock)
locks.acquire(['a', 'b'], { inTurn: true, tll: 1000 }, (error, both) => error ?? both)

void locks.request('a', { tll: 1000 }, () => {})
void locks.request('a', { steal: true, tll: 1000 }, (lock) => lock)
void locks.request('a', { ifAvailable: true, tll: 1000 }, (lock) => lock)
void locks.request(['a', 'b'], { inTurn: true, tll: 1000 }, (both) => both)
void locks.request(['a', 'b'], { ifAvailable: true, tll: 1000 }, (both) => both)

void locks.lead('a', { tll: 1000 }, (lock) => lock)
