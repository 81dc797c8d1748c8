'use strict'

// scripts/publish.js, with a stub of npm whose registry is a text file.

const assert = require('node:assert/strict')
const { execFileSync, spawnSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { afterEach, beforeEach, test } = require('node:test')
const { PREBUILT } = require('../../lib/binding/platform.js')
const manifest = require('../../package.json')
const { addonName, tarballName } = require('../../scripts/tarballs.js')

const ROOT = path.join(__dirname, '../..')
const MAIN = tarballName(manifest.name)
const ADDONS = PREBUILT.map(addonName).map(tarballName)

const NPM = `#!/bin/sh
case $1 in
  view)
    [ -z "$VIEW_ERROR" ] || { echo "npm error code $VIEW_ERROR" >&2; exit 1; }
    grep -Fx "$(echo "$2" | sed 's/^@//' | tr @/ --).tgz" registry && exit
    echo 'npm error code E404' >&2; exit 1 ;;
  publish)
    [ "\${2##*/}" != "$REJECT" ] && echo "\${2##*/}" >> registry ;;
esac
`

let clone

beforeEach(() => {
  clone = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-publish-'))
  for (const name of ['package.json', 'scripts', 'lib/binding/platform.js']) {
    fs.cpSync(path.join(ROOT, name), path.join(clone, name), { recursive: true })
  }
  for (const name of ['dist', 'package', 'bin']) fs.mkdirSync(path.join(clone, name))
  fs.writeFileSync(path.join(clone, 'bin/npm'), NPM, { mode: 0o755 })
  fs.writeFileSync(path.join(clone, 'registry'), '')
  for (const file of ADDONS) fs.writeFileSync(path.join(clone, 'dist', file), '')
  packMain({ optionalDependencies: {} })
})

afterEach(() => fs.rmSync(clone, { recursive: true, force: true }))

test('a failed run stops before the main package, and the next one publishes only the rest', () => {
  assert.equal(publish({ REJECT: ADDONS[3] }).status, 1)
  assert.deepEqual(published(), ADDONS.slice(0, 3))

  assert.equal(publish().status, 0)
  assert.deepEqual(published(), [...ADDONS, MAIN])

  assert.equal(publish().status, 0)
  assert.deepEqual(published(), [...ADDONS, MAIN])
})

test('nothing is published if the registry cannot be queried', () => {
  const { status, stderr } = publish({ VIEW_ERROR: 'E503' })

  assert.equal(status, 1)
  assert.match(stderr, /E503/)
  assert.deepEqual(published(), [])
})

test('nothing is published if a tarball is missing', () => {
  fs.rmSync(path.join(clone, 'dist', ADDONS.at(-1)))

  const { status, stderr } = publish()

  assert.equal(status, 1)
  assert.ok(stderr.includes(ADDONS.at(-1)), stderr)
  assert.deepEqual(published(), [])
})

test('nothing is published if the main package would not install its addon', () => {
  packMain({ peerDependencies: {} })

  const { status, stderr } = publish()

  assert.equal(status, 1)
  assert.match(stderr, /--for-registry/)
  assert.deepEqual(published(), [])
})

/** @param {object} about   the main package's package.json */
function packMain(about) {
  fs.writeFileSync(path.join(clone, 'package/package.json'), JSON.stringify(about))
  execFileSync('tar', ['czf', `dist/${MAIN}`, 'package/package.json'], { cwd: clone })
}

/** @param {Record<string, string>} [settings]   environment variables for the npm stub */
function publish(settings) {
  const env = { ...settings, PATH: path.join(clone, 'bin') + path.delimiter + process.env.PATH }
  return spawnSync(process.execPath, ['scripts/publish.js'], { cwd: clone, env, encoding: 'utf8' })
}

/** @returns {string[]} the tarballs in the order of publication */
function published() {
  return fs.readFileSync(path.join(clone, 'registry'), 'utf8').split('\n').filter(Boolean)
}
