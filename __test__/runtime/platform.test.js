'use strict'

// Which addon a Linux process loads.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const { test } = require('node:test')

const MODULE = require.resolve('../../lib/binding/platform.js')
const skip = process.platform !== 'linux'

/** The C library that the loader selects, given the memory map and the glibc version in Node's report. */
function selectedLibc(t, maps, glibcVersionRuntime) {
  const { readFileSync } = fs
  t.mock.method(fs, 'readFileSync', (file, ...options) =>
    file === '/proc/self/maps' ? maps : readFileSync(file, ...options),
  )
  t.mock.method(process.report, 'getReport', () => ({ header: { glibcVersionRuntime } }))
  delete require.cache[MODULE]
  return require(MODULE).platformName().replace(`linux-${process.arch}-`, '')
}

for (const [library, expected] of Object.entries({
  '/usr/lib/x86_64-linux-gnu/libc.so.6': 'gnu',
  '/usr/lib/x86_64-linux-gnu/libc.so.6 (deleted)': 'gnu',
  '/usr/lib64/libc-2.28.so;65a1f0c2 (deleted)': 'gnu',
  '/lib/ld-musl-x86_64.so.1 (deleted)': 'musl',
})) {
  test(`${library} in the memory map means ${expected}`, { skip }, (t) => {
    assert.equal(selectedLibc(t, `7f00-7f01 r-xp 00000000 08:01 42  ${library}\n`), expected)
    assert.equal(process.report.getReport.mock.callCount(), 0)
  })
}

for (const maps of [undefined, '', '{"mocked":true}']) {
  for (const [expected, version] of Object.entries({ gnu: '2.36', musl: undefined })) {
    test(`Node's report selects ${expected} if a mock of fs returns '${maps}'`, { skip }, (t) => {
      assert.equal(selectedLibc(t, maps, version), expected)
    })
  }
}
