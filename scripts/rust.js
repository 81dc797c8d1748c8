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
      'Rust is required to compile the native addon, but was not found: install it from https://rustup.rs',
    )
  }
  const { stdout, stderr } = spawnSync('rustc', ['--version'], { encoding: 'utf8' })
  const [, version] = /^rustc (\S+)/.exec(stdout) ?? fail(`could not run rustc: ${stderr}`)
  const manifest = fs.readFileSync(path.join(ROOT, 'Cargo.toml'), 'utf8')
  const [, needed] = /^rust-version = "(.+)"$/m.exec(manifest)
  if (version.localeCompare(needed, 'en', { numeric: true }) < 0) {
    const update = 'run "rustup update", or install Rust from https://rustup.rs'
    fail(
      `the native addon requires Rust ${needed} or newer, but ${version} is installed: ${update}`,
    )
  }
}

/**
 * Builds the library that Node loads, or ends the script.
 *
 * @param {string[]} command   such as `cargo rustc --release`
 * @param {string[]} [rustcArgs]   for the library itself, not for its dependencies
 * @returns {Promise<string>} its path
 */
async function buildLibrary([program, ...args], rustcArgs = []) {
  const rest = rustcArgs.length > 0 ? ['--', ...rustcArgs] : []
  const cargo = spawn(program, [...args, ...LIBRARY, ...rest], {
    cwd: ROOT,
    stdio: ['ignore', 'pipe', 'pipe'],
    env: { ...process.env, CARGO_TERM_PROGRESS_WHEN: 'always', CARGO_TERM_PROGRESS_WIDTH: '80' },
  })

  let artifact
  createInterface(cargo.stdout).on('line', (line) => {
    const message = JSON.parse(line)
    // The last such message is about this package.
    if (message.reason === 'compiler-artifact' && message.target.kind.includes('cdylib')) {
      artifact = message
    }
  })
  let lacksCompiler = false
  createInterface(cargo.stderr)
    .on('line', reporter())
    .on('line', (line) => (lacksCompiler ||= NO_COMPILER.test(line)))
  const status = await new Promise((resolve, reject) => {
    cargo.on('error', reject).on('close', resolve)
  })

  if (status === 0) return pathOfLibrary(artifact)
  const advice = lacksCompiler
    ? `. A C compiler is required, but was not found. Install one with ${COMPILERS[process.platform] ?? COMPILERS.linux}`
    : ''
  return fail(`could not compile the native addon; see the errors above${advice}`)
}

/** What rustc, the `cc` crate and the stubs of macOS print if there is no C compiler. */
const NO_COMPILER = /linker .+ not found|failed to find tool|xcode-select: |xcrun: error/i

const COMPILERS = {
  linux: 'apt-get install gcc libc6-dev, apk add gcc musl-dev, or dnf install gcc',
  darwin: 'xcode-select --install',
  win32: 'the "Desktop development with C++" workload of the Visual Studio Build Tools',
}

/** Without `--crate-type`, it would also be built as a library for Rust. */
const LIBRARY = [
  ...['--lib', '--crate-type', 'cdylib', '--features', 'node'],
  '--message-format=json-render-diagnostics',
]

/** Reports progress after each third of the build, and forwards errors and warnings. */
function reporter() {
  let reported
  return (line) => {
    const [, done, all] = /^ +Building \[.*\] (\d+)\/(\d+)/.exec(line) ?? []
    if (all) reported ??= done / all
    if (done / all > reported + 1 / 3) {
      reported = done / all
      log(`compiling: ${Math.round((100 * done) / all)}% done`)
    }
    // Cargo's status lines start with a verb that ends in column 12.
    else if (!/^ *[A-Z][a-z]+(?<=^.{12}) /.test(line)) console.error(line)
  }
}

/** Ends the script if the library has a test-only feature, which would weaken the lock's guarantees. */
function pathOfLibrary({ features, filenames }) {
  const testOnly = features.filter((name) => name !== 'node')
  if (testOnly.length > 0) {
    fail(
      `the native addon must have only the Cargo feature "node", but also has: ${testOnly.join(', ')}`,
    )
  }
  return filenames.find((name) => /\.(so|dylib|dll)$/.test(name))
}

module.exports = { findRust, buildLibrary }
