'use strict'

const { spawn, spawnSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { createInterface } = require('node:readline')
const { isOnPath } = require('./programs.js')
const { log, fail } = require('./progress.js')

const ROOT = path.join(__dirname, '..')
/** Ends the script if Rust is missing or too old. */
function findRust() {
  // rustup puts it there, but only new shells have that on their PATH.
  const home = process.env.CARGO_HOME ?? path.join(os.homedir(), '.cargo')
  process.env.PATH += path.delimiter + path.join(home, 'bin')
  if (!isOnPath('cargo') || !isOnPath('rustc')) {
    fail(
      'its native addon is built with Rust, which is not there: install it from https://rustup.rs',
    )
  }
  const { stdout, stderr } = spawnSync('rustc', ['--version'], { encoding: 'utf8' })
  const [, version] = /^rustc (\S+)/.exec(stdout) ?? fail(`Rust does not start: ${stderr}`)
  const manifest = fs.readFileSync(path.join(ROOT, 'Cargo.toml'), 'utf8')
  const [, needed] = /^rust-version = "(.+)"$/m.exec(manifest)
  if (version.localeCompare(needed, 'en', { numeric: true }) < 0) {
    const update = 'rustup update, or install it from https://rustup.rs'
    fail(`its native addon takes Rust ${needed} or newer, and this is ${version}: ${update}`)
  }
}

/**
 * Builds the library that Node loads, or ends the script.
 *
 * @param {string[]} command   such as `cargo rustc --release`
 * @returns {Promise<string>} its path
 */
async function buildLibrary([program, ...args]) {
  const cargo = spawn(program, [...args, ...LIBRARY], {
    cwd: ROOT,
    stdio: ['ignore', 'pipe', 'pipe'],
    env: { ...process.env, CARGO_TERM_PROGRESS_WHEN: 'always', CARGO_TERM_PROGRESS_WIDTH: '80' },
  })

  let library
  createInterface(cargo.stdout).on('line', (line) => {
    library = pathOfLibrary(JSON.parse(line)) ?? library
  })
  createInterface(cargo.stderr).on('line', reporter())
  const status = await new Promise((resolve, reject) => {
    cargo.on('error', reject).on('close', resolve)
  })

  if (status === 0) return library
  const advice = isOnPath(process.env.CC ?? 'cc')
    ? ''
    : `; it also takes a C compiler: ${COMPILERS}`
  return fail(`its native addon could not be built, see above${advice}`)
}

const COMPILERS =
  'apt-get install gcc libc6-dev, apk add gcc musl-dev, dnf install gcc, or xcode-select --install'

/** Without `--crate-type`, it would also be built as a library for Rust. */
const LIBRARY = [
  ...['--lib', '--crate-type', 'cdylib', '--features', 'node'],
  '--message-format=json-render-diagnostics',
]

/** Tells of each third that is done, and passes on errors and warnings. */
function reporter() {
  let told
  return (line) => {
    const [, done, all] = /^ +Building \[.*\] (\d+)\/(\d+)/.exec(line) ?? []
    if (all) told ??= done / all
    if (done / all > told + 1 / 3) {
      told = done / all
      log(`${done} of ${all} parts are built`)
    }
    // What cargo does itself is told in verbs that end in column 12.
    else if (!/^ *[A-Z][a-z]+(?<=^.{12}) /.test(line)) console.error(line)
  }
}

/** Of the messages about what was built, the last is about this package. */
function pathOfLibrary({ reason, target, filenames }) {
  if (reason !== 'compiler-artifact' || !target.kind.includes('cdylib')) return undefined
  return filenames.find((name) => /\.(so|dylib|dll)$/.test(name))
}

module.exports = { findRust, buildLibrary }
