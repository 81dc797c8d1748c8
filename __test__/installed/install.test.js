'use strict'

// Installing from the repository. Shell scripts stub the Rust toolchain and return the existing addon as its
// output.

const assert = require('node:assert/strict')
const { execFileSync, spawnSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, before, beforeEach, test } = require('node:test')
const { platformName } = require('../../lib/binding/platform.js')
const manifest = require('../../package.json')
const { addonName, tarballName } = require('../../scripts/tarballs.js')
const { npm } = require('../support/packing.js')

const ROOT = path.join(__dirname, '../..')
const ADDON = `dist-lock.${platformName()}.node`
const SOURCES = ['.cargo', 'Cargo.lock', 'Cargo.toml', 'build.rs', 'src']

const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-install-'))
const programs = path.join(directory, 'programs')
const log = path.join(directory, 'cargo.log')
const library = path.join(directory, 'library.so')
const NPM_MAJOR = Number.parseInt(npm(fs.mkdtempSync(path.join(directory, 'npm-')), '--version'))
let clone

before(() => {
  // Strip the debug symbols, which make up most of a debug addon and which npm would pack repeatedly.
  const addon = path.join(ROOT, ADDON)
  const isLinux = process.platform === 'linux'
  const isSmall = isLinux && spawnSync('strip', ['-o', library, addon]).status === 0
  if (!isSmall) fs.copyFileSync(addon, library)
})

beforeEach(() => {
  clone = fs.mkdtempSync(path.join(directory, 'clone-'))
  for (const name of [
    ...SOURCES,
    ...manifest.files,
    'README.md',
    'LICENSE',
    'npm',
    'scripts',
    '.gitignore',
  ]) {
    if (name === '*.node') continue
    fs.cpSync(path.join(ROOT, name), path.join(clone, name), { recursive: true })
  }
  // Nothing is fetched from a registry.
  const { devDependencies, ...rest } = manifest
  fs.writeFileSync(path.join(clone, 'package.json'), JSON.stringify(rest))

  fs.writeFileSync(log, '')
  fs.rmSync(programs, { recursive: true, force: true })
  fs.mkdirSync(programs)
  stubProgram('rustc', `echo 'rustc 1.99.0 (0123abcde 2026-01-01)'`)
  stubCargo(['node'])
})

/** Replaces cargo with a program that reports a library with these features. */
function stubCargo(features) {
  const target = { kind: ['cdylib', 'rlib'] }
  const artifact = { reason: 'compiler-artifact', target, features, filenames: [library] }
  for (const name of ['cargo', 'cargo-zigbuild']) {
    stubProgram(name, `echo "$@" >> '${log}'; echo '${JSON.stringify(artifact)}'`)
  }
}

after(() => fs.rmSync(directory, { recursive: true, force: true }))

test('a package installed from git contains its addon and no build files', () => {
  const install = projectWithRust()

  const packages = install(commitClone())

  assert.deepEqual(new Set(profiles()), new Set(['release']))
  assert.equal(load(packages), 'function')
  assert.deepEqual(fs.readdirSync(packages).sort(), ['.bin', '.package-lock.json', 'dist-lock'])
  assert.deepEqual(
    fs.readdirSync(path.join(packages, 'dist-lock')).sort(),
    [...manifest.files, ADDON, 'LICENSE', 'README.md', 'package.json']
      .filter((name) => name !== '*.node')
      .sort(),
  )
})

test('after a git install with --ignore-scripts, the error gives a remedy that works', (t) => {
  if (NPM_MAJOR < 11) return t.skip('npm 10 builds a git dependency despite --ignore-scripts')
  const install = projectWithRust()
  const packages = install('--ignore-scripts', commitClone())
  assert.match(load(packages), /--ignore-scripts.*node_modules/)

  fs.rmSync(packages, { recursive: true })
  install()

  assert.equal(load(packages), 'function')
})

test('in a clone without the addon, the error gives a remedy that works', () => {
  fs.mkdirSync(path.join(clone, 'node_modules'))
  fs.symlinkSync('..', path.join(clone, 'node_modules/dist-lock'))
  const packages = path.join(clone, 'node_modules')
  assert.match(load(packages), /npm run build/)

  const env = { ...process.env, PATH: withPrograms() }
  execFileSync(process.execPath, ['scripts/build.js'], { cwd: clone, env })

  assert.equal(load(packages), 'function')
})

test('the addon is built only once, whatever the timestamps of its sources are', () => {
  assert.equal(builds(), 1)
  const later = new Date(Date.now() + 1e7)
  fs.utimesSync(path.join(clone, 'src/lib.rs'), later, later)
  assert.equal(builds(), 0)
})

test('the addon is rebuilt when its sources change, even with an old timestamp', () => {
  builds()
  fs.appendFileSync(path.join(clone, 'src/lib.rs'), '// changed')
  fs.utimesSync(path.join(clone, 'src/lib.rs'), 0, 0)
  assert.equal(builds(), 1)
})

test('the addon is rebuilt if the file differs from the last build', () => {
  builds()
  fs.writeFileSync(path.join(clone, ADDON), 'half of it')
  assert.equal(builds(), 1)
})

test('a library with a test-only feature does not become the addon', () => {
  stubCargo(['node', 'paused-time'])
  const { status, stderr } = prepare()
  assert.equal(status, 1)
  assert.match(stderr, /paused-time/)
  assert.equal(fs.existsSync(path.join(clone, ADDON)), false)
})

test('without Rust, the installation fails and says where to get it', () => {
  fs.rmSync(path.join(programs, 'cargo'))
  const { status, stderr } = prepare()
  assert.equal(status, 1)
  assert.match(stderr, /^dist-lock: .*Rust.*https:\/\/rustup\.rs.*\n$/)
})

test('with an old Rust, the installation fails and names the required version', () => {
  stubProgram('rustc', 'echo rustc 1.63.0')
  const { status, stderr } = prepare()
  assert.equal(status, 1)
  assert.match(stderr, /^dist-lock: .*Rust 1\.\d+.*1\.63\.0.*rustup update/)
})

test('without a C compiler, the installation fails and says how to get one', () => {
  stubProgram('cargo', "echo 'error: linker `cc` not found' >&2; exit 101")
  const { status, stderr } = prepare()
  assert.equal(status, 1)
  assert.match(
    stderr,
    /^error: linker .+\ndist-lock: .+ C compiler.*(apt-get install gcc|xcode-select)/,
  )
})

test('another failure is not blamed on the C compiler, although there is no `cc`, as on Windows', () => {
  stubProgram('cargo', 'echo "error: failed to download" >&2; exit 101')
  const { status, stderr } = prepare()
  assert.equal(status, 1)
  assert.doesNotMatch(stderr, /C compiler/)
})

test('only an optimised addon is stripped, and not on macOS', () => {
  const isStripped = (platform, ...args) => {
    fs.writeFileSync(log, '')
    fs.rmSync(path.join(clone, `${ADDON}.built`), { force: true })
    const preload = path.join(directory, 'platform.js')
    fs.writeFileSync(
      preload,
      `Object.defineProperty(process, 'platform', { value: '${platform}' })`,
    )
    const options = { cwd: clone, env: { PATH: programs, CARGO_HOME: directory } }
    execFileSync(process.execPath, ['--require', preload, 'scripts/build.js', ...args], options)
    return fs.readFileSync(log, 'utf8').includes('strip=symbols')
  }
  const profiles = fs.readFileSync(path.join(ROOT, 'Cargo.toml'), 'utf8').split(/^\[profile\./m)

  assert.deepEqual(
    [isStripped('darwin'), isStripped('linux', '--debug'), isStripped('linux')],
    [false, false, true],
  )
  for (const profile of profiles.slice(1)) assert.match(profile, /^strip = "none"$/m)
})

test('progress does not create /dev/tty where it is missing, as on Windows', () => {
  const terminal = path.join(directory, 'tty')
  const program = `
    const { writeFileSync } = fs
    fs.writeFileSync = (_, ...rest) => writeFileSync(${JSON.stringify(terminal)}, ...rest)
    require('./scripts/progress.js').log('compiling')`
  const options = { cwd: clone, env: { npm_lifecycle_event: 'prepare' }, encoding: 'utf8' }

  const output = execFileSync(process.execPath, ['--eval', program], options)

  assert.deepEqual([output, fs.existsSync(terminal)], ['dist-lock: compiling\n', false])
})

test('tarballs are built for the named platforms against the oldest supported glibc', () => {
  stubProgram('rustup', `echo "$@" >> '${log}'`)
  const env = { ...process.env, PATH: withPrograms() }
  const platforms = ['linux-x64-gnu', 'linux-arm64-musl']
  fs.writeFileSync(log, '')

  execFileSync(process.execPath, ['scripts/tarballs.js', ...platforms], { cwd: clone, env })

  const commandLog = fs.readFileSync(log, 'utf8')
  assert.match(commandLog, /^target add aarch64-unknown-linux-musl$/m)
  assert.match(commandLog, /^rustc --target x86_64-unknown-linux-gnu\.2\.17 --release /m)
  assert.match(commandLog, /^rustc --target aarch64-unknown-linux-musl --release /m)
  assert.deepEqual(
    fs.readdirSync(path.join(clone, 'dist')).sort(),
    [manifest.name, ...platforms.map(addonName)].map(tarballName).sort(),
  )
})

for (const [command, run] of Object.entries({
  'npm run package': () => npmInClone('run', 'package'),
  'npm pack': () => npmInClone('pack', '--dry-run'),
  'npm install <clone>': () => projectWithRust()(clone),
  'npm run bench': () => {
    fs.mkdirSync(path.join(clone, 'bench'))
    fs.writeFileSync(path.join(clone, 'bench/index.js'), '')
    npmInClone('run', 'bench')
  },
})) {
  test(`${command} replaces a debug addon with an optimised one`, (t) => {
    if (command === 'npm install <clone>' && NPM_MAJOR >= 12) {
      return t.skip('npm 12 does not run the scripts of a folder that it installs')
    }
    stubProgram('rustup', 'exit 0')
    npmInClone('run', 'build:debug')

    run()

    assert.deepEqual(profiles(), ['debug', 'release'])
  })
}

test('npm install in a clone keeps its debug addon', () => {
  npmInClone('run', 'build:debug')

  npmInClone('install', '--offline', '--no-audit')

  assert.deepEqual(profiles(), ['debug'])
})

for (const [situation, aptGet] of [
  ['apt-get is missing', undefined],
  ['apt-get fails or needs root', 'exit 100'],
]) {
  test(`npm run demo builds a debug addon and starts without Redis if ${situation}`, () => {
    fs.mkdirSync(path.join(clone, 'examples'))
    fs.writeFileSync(path.join(clone, 'examples/demo.js'), 'console.log("demo started")')
    fs.symlinkSync(process.execPath, path.join(programs, 'node'))
    fs.symlinkSync('/usr/bin/env', path.join(programs, 'env'))
    if (aptGet) stubProgram('apt-get', aptGet)

    const env = { PATH: programs, CARGO_HOME: directory, HOME: directory }
    const output = execFileSync('/bin/sh', ['-c', manifest.scripts.demo], { cwd: clone, env })

    assert.match(String(output), /demo started\n$/)
    assert.deepEqual(profiles(), ['debug'])
  })
}

test('under another name, the tarballs install, and an alias keeps the old name working', () => {
  const name = '@example/renamed'
  const addon = `${name}-${platformName()}`
  stubProgram('rustup', 'exit 0')
  rename('package.json', name)
  assert.throws(() => npmInClone('run', 'package'), /npm run manifests/)
  // This is what `npm run manifests` does, which needs the registry.
  rename(`npm/${platformName()}/package.json`, addon)

  npmInClone('run', 'package')
  const tarball = (name) => path.join(clone, 'dist', tarballName(name))
  const packages = projectWithRust()(`dist-lock@file:${tarball(name)}`, tarball(addon))

  assert.equal(load(packages), 'function')
})

test('a missing cross-compilation tool is reported with the command to install it', () => {
  assert.match(packageFor('linux-arm64-gnu'), /aarch64-unknown-linux-gnu.*https:\/\/rustup\.rs/)

  stubProgram('rustup', 'exit 1')
  assert.match(packageFor('linux-arm64-gnu'), /rustup target add aarch64-unknown-linux-gnu/)

  fs.rmSync(path.join(programs, 'cargo-zigbuild'))
  assert.match(packageFor('linux-arm64-gnu'), /linux-arm64-gnu.*pip install cargo-zigbuild/)
})

/** Runs npm in the clone, with the Rust stubs on the PATH. */
function npmInClone(...args) {
  const { PATH } = process.env
  process.env.PATH = withPrograms()
  try {
    npm(clone, ...args)
  } finally {
    process.env.PATH = PATH
  }
}

/** @returns {('debug' | 'release')[]} the profile of each build so far */
function profiles() {
  const commands = fs.readFileSync(log, 'utf8').match(/^rustc .+/gm) ?? []
  return commands.map((command) => (command.includes(' --release ') ? 'release' : 'debug'))
}

/** Sets the name in one of the clone's package.json files. */
function rename(file, name) {
  const about = JSON.parse(fs.readFileSync(path.join(clone, file), 'utf8'))
  fs.writeFileSync(path.join(clone, file), JSON.stringify({ ...about, name }))
}

/** Commits the clone and returns its npm package specifier. */
function commitClone() {
  const git = (...args) => execFileSync('git', args, { cwd: clone })
  git('init', '--quiet')
  git('add', '.')
  git('-c', 'user.name=a', '-c', 'user.email=a@b.c', 'commit', '--quiet', '--message', 'all')
  return `dist-lock@git+file://${clone}`
}

/** Creates a project. The returned function runs `npm install` there and returns the path of node_modules. */
function projectWithRust() {
  const project = fs.mkdtempSync(path.join(directory, 'project-'))
  fs.writeFileSync(path.join(project, 'package.json'), '{}')
  // As the README says for npm 12.
  if (NPM_MAJOR >= 12) fs.writeFileSync(path.join(project, '.npmrc'), 'allow-git=root\n')
  return (...args) => {
    const { PATH } = process.env
    process.env.PATH = withPrograms()
    npm(project, 'install', '--offline', '--no-audit', ...args)
    process.env.PATH = PATH
    return path.join(project, 'node_modules')
  }
}

/** Returns the type of the `dist-lock` export in `packages`, or the error message if it fails to load. */
function load(packages) {
  const name = JSON.stringify(path.join(packages, 'dist-lock'))
  const program = `try { typeof require(${name}) } catch (error) { error.message }`
  return execFileSync(process.execPath, ['--print', program], { encoding: 'utf8' }).trim()
}

const withPrograms = () => programs + path.delimiter + process.env.PATH

/** Creates a stub program from a shell script. */
function stubProgram(name, script) {
  fs.writeFileSync(path.join(programs, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
}

/** Runs the prepare script as npm would, with only the stubs on the PATH. */
function prepare() {
  const env = { PATH: programs, CARGO_HOME: directory }
  return spawnSync(process.execPath, ['scripts/prepare.js'], { cwd: clone, env, encoding: 'utf8' })
}

/** Builds tarballs with only the stubs on the PATH, and returns the last error message. */
function packageFor(platform) {
  stubProgram('npm', 'exit 0')
  const env = { PATH: programs, CARGO_HOME: directory }
  const args = ['scripts/tarballs.js', platform]
  const { stderr } = spawnSync(process.execPath, args, { cwd: clone, env, encoding: 'utf8' })
  return stderr.trim().split('\ndist-lock: ').at(-1).replace('dist-lock: ', '')
}

/** @returns {number} how often an installation calls cargo */
function builds() {
  fs.writeFileSync(log, '')
  assert.deepEqual(prepare().stderr, '')
  return fs.readFileSync(log, 'utf8').split('\n').length - 1
}
