'use strict'

const { readFileSync } = require('node:fs')
const { napi } = require('../../package.json')

const CPUS = { x86_64: 'x64', aarch64: 'arm64' }

/** Platforms with a prebuilt addon; each has a package in `npm/<platform>/`. */
const PREBUILT = napi.targets.map(platformOfTarget)

/**
 * Converts a Rust target to napi-rs's platform name.
 *
 * @param {string} target   such as `x86_64-unknown-linux-gnu`
 * @returns {string} such as `linux-x64-gnu`
 */
function platformOfTarget(target) {
  const [cpu, , os, abi] = target.split('-')
  return [os === 'windows' ? 'win32' : os, CPUS[cpu] ?? cpu, abi].filter(Boolean).join('-')
}

/** This platform, as in the names of the addon's file and package: `linux-x64-gnu`. */
function platformName() {
  const { platform, arch } = process
  if (platform === 'linux') return `linux-${arch}-${hasGlibc() ? 'gnu' : 'musl'}`
  if (platform === 'win32') return `win32-${arch}-msvc`
  return `${platform}-${arch}`
}

/** Checks which libc this process has loaded, regardless of what else is installed. */
function hasGlibc() {
  try {
    const maps = readFileSync('/proc/self/maps', 'latin1')
    // After a system update, the name has a suffix such as ` (deleted)`.
    if (/\/libc(\.so\.6|-2\.\d+\.so)/.test(maps)) return true
    if (/\/(ld-|libc\.)musl-/.test(maps)) return false
  } catch {
    // Node's or Deno's permissions may forbid reading that file.
  }
  // The file is unreadable, or a test has mocked `fs`. A report is only the fallback, because it
  // takes 20 ms, and longer if it resolves the peers of sockets.
  const { report } = process
  const { excludeNetwork = false } = report
  report.excludeNetwork = true
  const { glibcVersionRuntime } = report.getReport().header
  report.excludeNetwork = excludeNetwork
  return Boolean(glibcVersionRuntime)
}

module.exports = { PREBUILT, platformName, platformOfTarget }
