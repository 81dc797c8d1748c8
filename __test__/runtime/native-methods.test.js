'use strict'

// Some files in lib/ have no type checks, so a renamed native method would fail only when it is called.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const path = require('node:path')
const { test } = require('node:test')
const addon = require('../../lib/binding/native.js')
const { filesUnder } = require('../support/sources.js')

const code = filesUnder(path.join(__dirname, '../../lib'))
  .map((file) => fs.readFileSync(file, 'utf8'))
  .join('\n')

for (const [what, pattern, object] of [
  ['method', /(?<=\bnative\.)\w+(?=\()/g, addon.NativeEngine.prototype],
  ['static method', /(?<=\bNativeEngine\.)\w+(?=\()/g, addon.NativeEngine],
  ['export', /\w+(?=[\w, ]*} = require\('[\w./]*\/native\.js'\))/g, addon],
]) {
  test(`every native ${what} that lib/ names exists`, () => {
    const missing = code.match(pattern).filter((name) => !(name in object))

    assert.deepEqual(missing, [])
  })
}
