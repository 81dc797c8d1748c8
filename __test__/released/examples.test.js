'use strict'

// A release's examples are programs written against that release, so they must keep working. They run unchanged against
// the current code, checked by the tests that the release had for them.

const assert = require('node:assert/strict')
const { spawnSync } = require('node:child_process')
const fs = require('node:fs')
const path = require('node:path')
const { test } = require('node:test')
const { installPackages, isInstalled } = require('../../scripts/packages.js')
const { withCLocale } = require('../../scripts/programs.js')
const { filesUnder, namesIn } = require('../support/sources.js')
const { RELEASES, ROOT } = require('./versions.js')

/** Its opentelemetry.js relies on a bug in `extend(1)` that has been fixed. */
const EXEMPT = '8f13efd'

for (const release of RELEASES.filter(({ name }) => name !== EXEMPT)) {
  test(`the examples of ${release.name} pass their tests with the current code`, (t) => {
    const folder = withCurrentCode(release.folder)
    const files = testsOfExamples(folder)

    // With NODE_TEST_CONTEXT, the nested test runner would run nothing. Older releases set no locale for Redis.
    const { NODE_TEST_CONTEXT, ...env } = withCLocale()
    const args = ['--test', '--test-concurrency=2', '--test-reporter=tap', ...files]
    const options = { cwd: folder, env, encoding: 'utf8' }
    const { status, stdout, stderr } = spawnSync(process.execPath, args, options)

    assert.equal(status, 0, stdout + stderr)
    const passed = Number(/^# pass (\d+)$/m.exec(stdout)?.[1])
    assert.ok(passed > files.length, stdout)
    t.diagnostic(`${passed} tests passed`)
  })
}

/**
 * Copies a release without its addon, and redirects its entry points to the current code.
 *
 * @param {string} release   its folder
 * @returns {string} the folder of the copy
 */
function withCurrentCode(release) {
  const folder = `${release}-examples`
  fs.rmSync(folder, { recursive: true, force: true })
  fs.cpSync(release, folder, { recursive: true, filter: (file) => !file.endsWith('.node') })

  const current = JSON.stringify(path.join(ROOT, 'index.js'))
  fs.writeFileSync(path.join(folder, 'index.js'), `module.exports = require(${current})`)
  fs.writeFileSync(
    path.join(folder, 'index.d.ts'),
    `import distLock = require(${current})\nexport = distLock`,
  )
  const program = 'bin/dist-lock.js'
  fs.writeFileSync(
    path.join(folder, program),
    `require(${JSON.stringify(path.join(ROOT, program))})`,
  )

  // If a dependency has been updated or removed since, the release's tests install their own.
  installPackages(path.join(ROOT, 'examples'))
  if (isInstalled(path.join(folder, 'examples'), path.join(ROOT, 'examples'))) {
    const packages = 'examples/node_modules'
    fs.symlinkSync(path.join(ROOT, packages), path.join(folder, packages), 'junction')
  }
  return folder
}

/**
 * Finds the test files that run something in examples/, and fails if they leave an example out.
 *
 * @param {string} folder   of a release
 * @returns {string[]} their paths
 */
function testsOfExamples(folder) {
  const released = path.join(folder, '__test__', 'released')
  const tests = filesUnder(path.join(folder, '__test__'))
    .filter((file) => file.endsWith('.test.js') && !file.startsWith(released))
    // That one only mentions the folder, and builds the release's own package.
    .filter((file) => !file.endsWith('install.test.js'))
    .map((file) => ({ file, code: fs.readFileSync(file, 'utf8') }))
    .filter(({ code }) => /['/]examples['/]/.test(code))

  const untested = namesIn(path.join(folder, 'examples')).filter(
    (name) => /\.(js|mts)$/.test(name) && !tests.some(({ code }) => code.includes(name)),
  )
  assert.deepEqual(untested, [])
  // Only `test:servers` has PostgreSQL.
  const postgres = path.join(folder, '__test__', 'postgres')
  return tests.map(({ file }) => file).filter((file) => !file.startsWith(postgres))
}
