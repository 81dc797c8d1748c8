'use strict'

// scripts/publish.js, with a stub of npm whose registry is a text file, and a clock that only sleeping advances.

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

/**
 * Until the minute `SCAN_ENDS`, a lookup of the uploaded tarball `SCANNED` fails with `SCAN_ERROR`. Its download fails
 * until the minute `TARBALL_APPEARS`. With a `min-release-age`, no download succeeds.
 */
const NPM = `#!/bin/sh
refuse() { echo "npm error code $1" >&2; exit 1; }
file=$(echo "$2" | sed 's/^@//' | tr @/ --).tgz
case $1 in
  config)
    PATH=\${PATH#*:} exec npm "$@" ;;
  view)
    [ -z "$VIEW_ERROR" ] || refuse "$VIEW_ERROR"
    grep -qFx "$file" registry || refuse E404
    [ "$file" != "$SCANNED" ] || [ "$MINUTE" -ge "$SCAN_ENDS" ] || refuse "\${SCAN_ERROR:-E404}"
    echo "$2" ;;
  pack)
    case "$*" in *--dry-run*--prefer-online*) ;; *) refuse EUSAGE ;; esac
    case "$*" in *--min-release-age=0*) ;; *) [ -z "$npm_config_min_release_age" ] || refuse ETARGET ;; esac
    [ "$file" != "$SCANNED" ] || [ "$MINUTE" -ge "\${TARBALL_APPEARS:-0}" ] || refuse E404 ;;
  publish)
    case "$* $npm_config_dry_run" in *--dry-run* | *true) exit ;; esac
    [ "\${2##*/}" != "$REJECT" ] && echo "\${2##*/}" >> registry && echo "$MINUTE" > last-upload ;;
esac
`

/** Each sleep takes ten minutes. */
const CLOCK = `
  process.env.MINUTE = 0
  Object.defineProperty(performance, 'now', { value: () => process.env.MINUTE * 60_000 })
  require('node:timers/promises').setTimeout = async () =>
    (process.env.MINUTE = Number(process.env.MINUTE) + 10)
`

let clone

beforeEach(() => {
  clone = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-publish-'))
  for (const name of ['package.json', 'scripts', 'lib/binding/platform.js']) {
    fs.cpSync(path.join(ROOT, name), path.join(clone, name), { recursive: true })
  }
  for (const name of ['dist', 'package', 'bin']) fs.mkdirSync(path.join(clone, name))
  fs.writeFileSync(path.join(clone, 'bin/npm'), NPM, { mode: 0o755 })
  fs.writeFileSync(path.join(clone, 'clock.js'), CLOCK)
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

for (const error of ['E404', 'E503']) {
  test(`the main package waits for an addon whose lookup fails with ${error} for 90 minutes`, () => {
    const { status, stdout } = publish({ SCANNED: ADDONS[1], SCAN_ENDS: 90, SCAN_ERROR: error })

    assert.equal(status, 0)
    assert.deepEqual(published(), [...ADDONS, MAIN])
    assert.equal(Number(fs.readFileSync(path.join(clone, 'last-upload'), 'utf8')), 90)
    assert.deepEqual(addonsIn(stdout), [addonName(PREBUILT[1])])
    assert.equal(stdout.includes('E503'), error === 'E503')
  })
}

test('the main package waits for the tarball of an addon that a lookup already shows', () => {
  const { status, stdout } = publish({ SCANNED: ADDONS[1], SCAN_ENDS: 10, TARBALL_APPEARS: 30 })

  assert.equal(status, 0)
  assert.deepEqual(published(), [...ADDONS, MAIN])
  assert.equal(Number(fs.readFileSync(path.join(clone, 'last-upload'), 'utf8')), 30)
  assert.deepEqual(addonsIn(stdout), [addonName(PREBUILT[1])])
})

test("the main package is published despite the maintainer's min-release-age", () => {
  assert.equal(publish({ npm_config_min_release_age: 7 }).status, 0)
  assert.deepEqual(published(), [...ADDONS, MAIN])
})

test('the wait ends without the main package if an addon never appears', () => {
  const { status, stderr } = publish({ SCANNED: ADDONS[1], SCAN_ENDS: 1_000_000 })

  assert.equal(status, 1)
  assert.deepEqual(addonsIn(stderr), [addonName(PREBUILT[1])])
  assert.deepEqual(published(), ADDONS)
})

test('a dry run does not wait for the addons that it has not uploaded', () => {
  // Without `--`, `npm run` passes the option in the environment.
  for (const args of [[{}, '--dry-run'], [{ npm_config_dry_run: 'true' }]]) {
    const { status, stdout } = publish(...args)

    assert.equal(status, 0)
    assert.deepEqual([addonsIn(stdout), published()], [[], []])
  }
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
function publish(settings, ...options) {
  const env = { ...settings, PATH: path.join(clone, 'bin') + path.delimiter + process.env.PATH }
  const args = ['--require', './clock.js', 'scripts/publish.js', ...options]
  return spawnSync(process.execPath, args, { cwd: clone, env, encoding: 'utf8' })
}

/** @returns {string[]} the addon packages that the text names */
function addonsIn(text) {
  return PREBUILT.map(addonName).filter((name) => text.includes(name))
}

/** @returns {string[]} the tarballs in the order of publication */
function published() {
  return fs.readFileSync(path.join(clone, 'registry'), 'utf8').split('\n').filter(Boolean)
}
