// @ts-check
'use strict'

// Runs clippy on the macOS and Windows code from Linux. Nothing is linked, so no SDK or C cross-compiler is needed.

const { execFileSync, spawnSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { createCondaPrefix } = require('../../scripts/install.js')
const { fail, log } = require('../../scripts/progress.js')

const ROOT = path.join(__dirname, '../..')

/** One target for each operating system. */
const CLIPPY_TARGETS = ['aarch64-apple-darwin', 'x86_64-pc-windows-msvc']

const RUST_VERSION = '1.96'
const TOOLCHAIN = path.join(os.tmpdir(), `dist-lock-rust-${RUST_VERSION}`)

/** The crates whose build scripts compile C. */
const C_CRATES = ['ring', 'libmimalloc-sys']

/**
 * @param {string} target   one of `CLIPPY_TARGETS`
 * @returns {boolean} whether the addon's code compiles without warnings
 */
function passesClippy(target) {
  if (!fs.existsSync(path.join(TOOLCHAIN, 'lib/rustlib', target))) installToolchain()
  const PATH = path.join(TOOLCHAIN, 'bin') + path.delimiter + process.env.PATH
  // Cargo prefers rustup's cargo-clippy to the one on the PATH, so the program is called directly.
  const clippy = path.join(TOOLCHAIN, 'bin/cargo-clippy')
  const options = { cwd: ROOT, env: { ...process.env, PATH } }

  log(`running clippy for ${target}…`)
  const args = [
    ...['clippy', '--quiet', '--locked', '--features', 'node', '--target', target],
    ...buildScriptOverrides(target, options),
    ...['--', '--deny', 'warnings'],
  ]
  return spawnSync(clippy, args, { ...options, stdio: 'inherit' }).status === 0
}

function installToolchain() {
  const names = ['rust', ...CLIPPY_TARGETS.map((target) => `rust-std-${target}`)]
  const packages = names.map((name) => `${name}=${RUST_VERSION}`)
  if (!createCondaPrefix(TOOLCHAIN, packages)) fail(`could not install ${packages.join(', ')}`)
}

/**
 * Returns the Cargo arguments that skip the build scripts of `C_CRATES`. Cargo identifies a script by its crate's `links`
 * value, which changes with each version of ring.
 *
 * @param {string} target
 * @param {import('node:child_process').ExecFileSyncOptions} options   for running Cargo
 * @returns {string[]}
 */
function buildScriptOverrides(target, options) {
  const args = ['metadata', '--quiet', '--locked', '--format-version=1', '--features=node']
  const metadata = execFileSync('cargo', [...args, '--filter-platform', target], {
    ...options,
    maxBuffer: Infinity,
  })
  /** @type {{ packages: { name: string, links: string | null }[] }} */
  const { packages } = JSON.parse(String(metadata))
  return packages
    .filter(({ name }) => C_CRATES.includes(name))
    .flatMap(({ links }) => ['--config', `target.${target}.${links}.rustc-link-lib=[]`])
}

module.exports = { CLIPPY_TARGETS, passesClippy }
