'use strict'

// Checks out each release in `commits.txt` and builds its addon if it is missing. The commits must be in this
// clone, so a shallow clone does not work.

const fs = require('node:fs')
const path = require('node:path')
const { platformName } = require('../../lib/binding/platform.js')
const { fail, runQuietly, log } = require('../../scripts/progress.js')
const { buildLibrary, findRust } = require('../../scripts/rust.js')
const { RELEASES, ROOT } = require('./versions.js')

// A release is built only once, and must not replace the current version's incremental cache.
process.env.CARGO_INCREMENTAL = '0'
// As in today's Cargo.toml, so that the compiled crates are shared, and load on macOS.
process.env.CARGO_PROFILE_DEV_STRIP = 'none'

async function buildReleases() {
  for (const release of RELEASES) {
    const addon = path.join(release.folder, `dist-lock.${platformName()}.node`)
    if (fs.existsSync(addon)) continue
    checkOut(release)
    await build(release.folder, addon)
  }
}

function checkOut({ commit, folder }) {
  if (!runQuietly('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: ROOT })) {
    fail(`the released commit ${commit} is not in this clone: git fetch --unshallow, or --all`)
  }
  fs.rmSync(folder, { recursive: true, force: true })
  fs.mkdirSync(folder, { recursive: true })
  const archive = path.join(folder, 'archive.tar')
  const isThere =
    runQuietly('git', ['archive', `--output=${archive}`, commit], { cwd: ROOT }) &&
    runQuietly('tar', ['-xf', archive], { cwd: folder })
  if (!isThere) fail(`the released commit ${commit} could not be checked out, see above`)
  fs.rmSync(archive)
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
