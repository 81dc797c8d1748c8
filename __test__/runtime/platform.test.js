'use strict'

// Which addon a Linux process loads.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const { test } = require('node:test')

const MODULE = require.resolve('../../lib/binding/platform.js')

for (const [library, expected] of Object.entries({
  '/usr/lib/x86_64-linux-gnu/libc.so.6': 'gnu',
  '/usr/lib/x86_64-linux-gnu/libc.so.6 (deleted)': 'gnu',
  '/usr/lib64/libc-2.28.so;65a1f0c2 (deleted)': 'gnu',
  '/lib/ld-musl-x86_64.so.1 (deleted)': 'musl',
})) {
  test(
    `${library} in the memory map means ${expected}`,
    { skip: process.platform !== 'linux' },
    (t) => {
      const { readFileSync } = fs
      t.mock.method(fs, 'readFileSync', (file, ...options) =>
        file === '/proc/self/maps'
          ? `7f00-7f01 r-xp 00000000 08:01 42  ${library}\n`
          : readFileSync(file, ...options),
      )
      delete require.cache[MODULE]

      assert.equal(require(MODULE).platformName(), `linux-${process.arch}-${expected}`)
    },
  )
}
