'use strict'

const { existsSync } = require('node:fs')
const path = require('node:path')
const manifest = require('../../package.json')
const { PREBUILT, platformName } = require('./platform.js')

const { version, optionalDependencies, peerDependencies } = manifest
const platform = platformName()
const failures = []

/**
 * Loads the native addon from the path in this variable, or else from a local build, or else from
 * the platform package.
 */
const { NAPI_RS_NATIVE_LIBRARY_PATH: customPath } = process.env
module.exports = customPath ? load(customPath) : (localBuild() ?? installed())
if (!module.exports) throw explain()

/**
 * Each path is a literal so that bundlers find it, and inside a `try` so that they tolerate missing
 * files.
 */
function localBuild() {
  try {
    switch (platform) {
      case 'linux-x64-gnu':
        return checked(require('../../dist-lock.linux-x64-gnu.node'))
      case 'linux-arm64-gnu':
        return checked(require('../../dist-lock.linux-arm64-gnu.node'))
      case 'linux-x64-musl':
        return checked(require('../../dist-lock.linux-x64-musl.node'))
      case 'linux-arm64-musl':
        return checked(require('../../dist-lock.linux-arm64-musl.node'))
      case 'darwin-x64':
        return checked(require('../../dist-lock.darwin-x64.node'))
      case 'darwin-arm64':
        return checked(require('../../dist-lock.darwin-arm64.node'))
      case 'win32-x64-msvc':
        return checked(require('../../dist-lock.win32-x64-msvc.node'))
      case 'win32-arm64-msvc':
        return checked(require('../../dist-lock.win32-arm64-msvc.node'))
    }
  } catch (error) {
    failures.push(error)
    return undefined
  }
  return load(`./dist-lock.${platform}.node`)
}

/** If the package is renamed, `scripts/tarballs.js` rewrites these names while packing. */
function installed() {
  try {
    switch (platform) {
      case 'linux-x64-gnu':
        return checked(require('dist-lock-linux-x64-gnu'))
      case 'linux-arm64-gnu':
        return checked(require('dist-lock-linux-arm64-gnu'))
      case 'linux-x64-musl':
        return checked(require('dist-lock-linux-x64-musl'))
      case 'linux-arm64-musl':
        return checked(require('dist-lock-linux-arm64-musl'))
      case 'darwin-x64':
        return checked(require('dist-lock-darwin-x64'))
      case 'darwin-arm64':
        return checked(require('dist-lock-darwin-arm64'))
      case 'win32-x64-msvc':
        return checked(require('dist-lock-win32-x64-msvc'))
      case 'win32-arm64-msvc':
        return checked(require('dist-lock-win32-arm64-msvc'))
    }
  } catch (error) {
    failures.push(error)
  }
  return undefined
}

/** @param {string} name   a package name, or a path relative to `package.json` */
function load(name) {
  try {
    return checked(require(name.startsWith('.') ? path.join(__dirname, '../..', name) : name))
  } catch (error) {
    failures.push(error)
    return undefined
  }
}

/** Rejects an addon of another version, whose calls and record layouts may differ. */
function checked(addon) {
  if (addon.VERSION === version) return addon
  if (typeof addon === 'string') {
    const error = new Error(`A bundler replaced the addon with its path, ${addon}`)
    throw Object.assign(error, { isBundled: true })
  }
  throw new Error(`The addon is of version ${addon.VERSION ?? 'unknown'}, dist-lock of ${version}`)
}

/** Creates the load error, which explains the problem and how to get a working addon. */
function explain() {
  const broken = failures.filter(({ code }) => customPath || code !== 'MODULE_NOT_FOUND')
  const error = new Error(broken.length > 0 ? unloadable(broken) : missing())
  error.code = broken.length > 0 ? 'ERR_DLOPEN_FAILED' : 'MODULE_NOT_FOUND'
  error.cause = broken[0] ?? failures[0]
  return error
}

function unloadable(broken) {
  const reasons = broken.map(({ message }) => `  ${message.split('\n', 1)}`)
  return `dist-lock could not load its native addon for ${platform} (Node ${process.version}):
${reasons.join('\n')}
- ${hint(broken[0])}`
}

function hint({ code, message, isBundled }) {
  if (isBundled) {
    return 'Mark dist-lock as external. With esbuild, the "copy" loader for .node files works too.'
  }
  if (code === 'ERR_DLOPEN_DISABLED') {
    return 'Node needs --allow-addons together with --permission, and must not be run with --no-addons.'
  }
  if (customPath)
    return 'NAPI_RS_NATIVE_LIBRARY_PATH points to it; unset that to use the addon of dist-lock.'
  return /GLIBC_/.test(message)
    ? 'It was built on a newer system: build it here, or with "npm run package", for glibc 2.17 or newer.'
    : 'It may be from another machine, image or version: reinstall dist-lock on this machine.'
}

function missing() {
  const name = `${manifest.name}-${platform}`
  if (!PREBUILT.includes(platform)) {
    return `dist-lock has no prebuilt native addon for ${platform}, only for
  ${PREBUILT.join(', ')}.
- With Rust, "npm run build" in a clone of the repository makes one for this machine.`
  }
  const notFound = `dist-lock found no native addon for ${platform}: neither its file dist-lock.${platform}.node,
  nor the package ${name}.`
  // A published version lists the platform packages, so they can be installed by name.
  if (optionalDependencies?.[name]) {
    return `${notFound}
- It is an optional dependency: install without --no-optional and --omit=optional.
- node_modules from another system (Alpine is musl, Debian is gnu) lacks it. Because of an npm bug,
  so may an install from that system's package-lock.json: delete both, and npm install here.
- Or add it by name: npm install ${name}@${version}`
  }
  if (peerDependencies?.[name]) {
    const tarball = `${name.replace(/^@(.+)\//, '$1-')}-${version}.tgz`
    return `${notFound}
- Install the tarball ${tarball}, too: "npm run package ${platform}" makes it in a
  clone of the repository, in dist/.
- If it is installed, a bundler or deployment tool left it out: list ${name} beside dist-lock there.`
  }
  return isClone()
    ? `${notFound}\n- "npm run build" makes it here, with Rust.`
    : `${notFound}\n- npm builds it with Rust, but not with --ignore-scripts: delete node_modules, and install without that.`
}

/**
 * Distinguishes a clone of the repository from an install from git, which lacks the Rust sources.
 */
function isClone() {
  return existsSync(path.join(__dirname, '../..', 'Cargo.toml'))
}
