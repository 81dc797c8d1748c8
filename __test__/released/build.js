'use strict'

// Checks out each release in `commits.txt`, and builds the missing addons of those that will run. This needs the full
// git history.

const fs = require('node:fs')
const path = require('node:path')
const { platformName } = require('../../lib/binding/platform.js')
const { fail, runQuietly, log } = require('../../scripts/progress.js')
const { buildLibrary, findRust } = require('../../scripts/rust.js')
const { ALL_RELEASES, RELEASES, ROOT } = require('./versions.js')

// A release is built only once, and must not replace the current version's incremental cache.
process.env.CARGO_INCREMENTAL = '0'
// As in today's Cargo.toml, so that the compiled crates are shared, and load on macOS.
process.env.CARGO_PROFILE_DEV_STRIP = 'none'

async function buildReleases() {
  for (const release of ALL_RELEASES) checkOut(release)
  for (const { folder } of RELEASES) {
    const addon = path.join(folder, `dist-lock.${platformName()}.node`)
    if (!fs.existsSync(addon)) await build(folder, addon)
  }
}

function checkOut({ commit, folder }) {
  if (!runQuietly('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: ROOT })) {
    fail(
      `these tests need the full git history, but the released commit ${commit} is missing: ` +
        'run them in a complete clone, not in a shallow one or a source archive',
    )
  }
  if (fs.existsSync(folder)) return
  // Renamed when it is complete, so that an interrupted checkout is repeated.
  const partial = `${folder}.new`
  fs.mkdirSync(partial, { recursive: true })
  const archive = path.join(partial, 'archive.tar')
  const isThere =
    runQuietly('git', ['archive', `--output=${archive}`, commit], { cwd: ROOT }) &&
    runQuietly('tar', ['-xf', archive], { cwd: partial })
  if (!isThere) fail(`the released commit ${commit} could not be checked out, see above`)
  fs.rmSync(archive)
  fs.renameSync(partial, folder)
}

async function build(folder, addon) {
  findRust()
  log(`building the released addon in ${path.relative(ROOT, folder)}…`)
  // Share the current target directory, so that common crates are compiled once. Cargo may mistake both
  // versions for one package and compares timestamps, so touch a source file to force the build.
  fs.utimesSync(path.join(folder, 'src/lib.rs'), new Date(), new Date())
  const manifest = ['--manifest-path', path.join(folder, 'Cargo.toml')]
  const target = ['--target-dir', path.join(ROOT, 'target')]
  const library = await buildLibrary(['cargo', 'rustc', ...manifest, ...target])
  fs.copyFileSync(library, `${addon}.new`)
  fs.renameSync(`${addon}.new`, addon)
}

buildReleases()
