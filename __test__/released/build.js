'use strict'

// Checks out each release that `commits.txt` names and builds its addon, unless that is there. The commits must be in this
// clone; a shallow one lacks them.

const fs = require('node:fs')
const path = require('node:path')
const { platformName } = require('../../lib/binding/platform.js')
const { fail, runQuietly, log } = require('../../scripts/progress.js')
const { buildLibrary, findRust } = require('../../scripts/rust.js')
const { RELEASES, ROOT } = require('./versions.js')

// It is built only once, and today's version keeps what speeds up its next build.
process.env.CARGO_INCREMENTAL = '0'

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
  // Beside today's, so that the crates that both use are compiled once. Cargo may take the two for one package, and goes
  // by the times of files: a new one makes it build.
  fs.utimesSync(path.join(folder, 'src/lib.rs'), new Date(), new Date())
  const manifest = ['--manifest-path', path.join(folder, 'Cargo.toml')]
  const target = ['--target-dir', path.join(ROOT, 'target')]
  const library = await buildLibrary(['cargo', 'rustc', ...manifest, ...target])
  fs.copyFileSync(library, `${addon}.new`)
  fs.renameSync(`${addon}.new`, addon)
}

buildReleases()
