'use strict'

// The generated files in npm/, and everything else that must follow package.json and Cargo.lock.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const path = require('node:path')
const { test } = require('node:test')
const { PREBUILT } = require('../../lib/binding/platform.js')
const manifest = require('../../package.json')
const { LICENSES, shippedCrates } = require('../../scripts/licenses.js')
const { isOnPath } = require('../../scripts/programs.js')
const { entriesOf } = require('../support/sources.js')

const ROOT = path.join(__dirname, '../..')

const read = (file) => fs.readFileSync(path.resolve(ROOT, file), 'utf8')
const captures = (file, pattern) => [...read(file).matchAll(pattern)].map(([, text]) => text)

test('npm/ has one folder for each of napi.targets', () => {
  const entries = entriesOf(path.join(ROOT, 'npm'))
  const folders = entries.filter((entry) => entry.isDirectory()).map(({ name }) => name)

  assert.deepEqual(folders.sort(), [...PREBUILT].sort())
})

test('the addon packages have the name and version of the main package', () => {
  for (const platform of PREBUILT) {
    const { name, version, main, engines } = require(`../../npm/${platform}/package.json`)

    assert.deepEqual(
      { name, version, main, engines },
      {
        name: `${manifest.name}-${platform}`,
        version: manifest.version,
        main: `${manifest.napi.binaryName}.${platform}.node`,
        engines: manifest.engines,
      },
      `npm/${platform} is out of date: npm run manifests`,
    )
  }
})

test('the crate has the version of the main package', () => {
  assert.deepEqual(captures('Cargo.toml', /^version = "(.+)"$/gm), [manifest.version])
})

test('the loader and the release workflow cover each of napi.targets', () => {
  assert.deepEqual(
    captures('lib/binding/native.js', /require\('\.\.\/\.\.\/dist-lock\.(.+)\.node'/g),
    PREBUILT,
  )
  assert.deepEqual(captures('lib/binding/native.js', /require\('dist-lock-(.+)'/g), PREBUILT)

  const [buildJob] = /^ {2}build:.+?steps:/ms.exec(read('.github/workflows/ci.yml'))
  assert.deepEqual(buildJob.match(/(?<=platform: )[\w-]+/g), PREBUILT)
})

test('the licence notices list exactly the crates in the addon', (t) => {
  if (!isOnPath('cargo')) return t.skip('needs cargo')

  const listed = captures(LICENSES, /^Crate: (\S+ \S+)/gm).sort()

  assert.ok(listed.some((crate) => crate.startsWith('redis ')))
  assert.deepEqual(listed, shippedCrates(), 'the dependencies have changed: npm run licenses')
})
