'use strict'

// Imports in lib/ point one way, so its folders have no cycles.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const path = require('node:path')
const { test } = require('node:test')
const { filesUnder, namesIn } = require('../support/sources.js')

const LIB = path.join(__dirname, '../../lib')

/** Each entry of lib/ may import only from itself and from the entries after it. */
const LAYERS = [
  'cli',
  'api',
  'web-locks',
  'operations',
  'config',
  'binding',
  'diagnostics',
  'errors.js',
  'runtime',
  'format',
]

const layerOf = (file) => path.relative(LIB, file).split(path.sep)[0]

test('every entry of lib/ is a layer', () => {
  assert.deepEqual(namesIn(LIB).sort(), [...LAYERS].sort())
})

test('no file in lib/ requires one from a higher layer', () => {
  const upward = filesUnder(LIB).flatMap((file) =>
    [...fs.readFileSync(file, 'utf8').matchAll(/require\('(\.[^']*\.js)'\)/g)]
      .map(([, target]) => path.resolve(path.dirname(file), target))
      .filter((target) => LAYERS.indexOf(layerOf(target)) < LAYERS.indexOf(layerOf(file)))
      .map((target) => `${path.relative(LIB, file)} requires ${path.relative(LIB, target)}`),
  )
  assert.deepEqual(upward, [])
})
