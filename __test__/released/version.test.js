'use strict'

// npm keeps an installed tarball of the same version, and the loader compares only versions. So two
// releases with different code must not have the same version.

const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const { test } = require('node:test')
const { files, version } = require('../../package.json')
const { ALL_RELEASES, ROOT } = require('./versions.js')

const git = (...args) => execFileSync('git', args, { cwd: ROOT, encoding: 'utf8' })

/** What the package and the addons are made from. */
const CODE = [
  ...files.filter((name) => name !== 'CHANGELOG.md'),
  ...['.cargo', 'Cargo.lock', 'Cargo.toml', 'build.rs', 'src'],
  ...['npm', 'package.json', 'scripts'],
]

const tags = git('tag', '--list', 'v*').split('\n').filter(Boolean)

for (const release of [...ALL_RELEASES.map(({ commit }) => commit), ...tags]) {
  test(`the code is that of ${release}, or has another version`, () => {
    const released = JSON.parse(git('show', `${release}:package.json`))
    const changed = git('diff', '--name-only', release, '--', ...CODE)

    assert.ok(
      released.version !== version || changed === '',
      `${version} is released: run "npm version --no-git-tag-version prerelease". Changed:\n${changed}`,
    )
  })
}
