'use strict'

const assert = require('node:assert/strict')
const { execFile, execFileSync, spawnSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { promisify } = require('node:util')
const { after, before, describe, test } = require('node:test')
const { platformName } = require('../../lib/binding/platform.js')
const { packMain, addonName } = require('../../scripts/tarballs.js')
const { VERSIONS, nodeBinary } = require('../support/node-binaries.js')
const { packAll, filesIn, install, npm } = require('../support/packing.js')

const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-package-'))
const project = path.join(directory, 'project')
const bare = path.join(directory, 'bare')
let packed

before(() => {
  packed = packAll(directory)
  install(project, packed.main, packed.addon)
  install(bare, packed.main)
  fs.cpSync(path.join(__dirname, '../package'), project, { recursive: true })
})

after(() => fs.rmSync(directory, { recursive: true, force: true }))

test('the package contains only the library, its types and its documentation', () => {
  const outsideLib = filesIn(packed.main).filter((file) => !/^lib\/.*\.js$/.test(file))
  assert.deepEqual(outsideLib, [
    'CHANGELOG.md',
    'LICENSE',
    'README.md',
    'bin/dist-lock.js',
    'index.d.ts',
    'index.js',
    'lib/binding/native.d.ts',
    'package.json',
    'types/diagnostics.d.ts',
    'types/errors.d.ts',
    'types/lock.d.ts',
    'types/options.d.ts',
    'types/source.d.ts',
    'types/web-locks.d.ts',
  ])
})

test("Yarn is told to unzip the package, because the watchdog cannot read Yarn's archives", () => {
  assert.equal(
    require(path.join(project, 'node_modules/dist-lock/package.json')).preferUnplugged,
    true,
  )
})

test('the package can be run as a program', () => {
  const program = path.join(project, 'node_modules/.bin/dist-lock')
  // On Windows it is a batch file, which only a shell can run.
  const options = { encoding: 'utf8', shell: process.platform === 'win32' }
  assert.match(execFileSync(program, ['--version'], options), /^\d+\.\d+\.\d+/)
})

test('a platform package contains only its addon and the licences', () => {
  const addon = `dist-lock.${platformName()}.node`
  assert.deepEqual(filesIn(packed.addon), [
    'LICENSE',
    'README.md',
    'THIRD-PARTY-LICENSES.txt',
    addon,
    'package.json',
  ])
})

test('a process can load several copies of the addon, as with several installed versions', async () => {
  const addon = path.join(__dirname, '../..', `dist-lock.${platformName()}.node`)
  const copies = [1, 2, 3, 4, 5].map((number) => path.join(directory, `${number}.node`))
  for (const copy of copies) fs.copyFileSync(addon, copy)

  const program = `${JSON.stringify(copies)}.every(require)`
  assert.equal(await run(process.execPath, '-p', program), 'true')
})

for (const version of versions()) {
  describe(`the installed package on Node ${version}`, () => {
    let node

    before(() => {
      node = version === process.versions.node ? process.execPath : nodeBinary(version)
    })

    test('works from require', async () => {
      assert.equal(await run(node, 'require.cjs'), 'ada true function')
    })

    test('works from import', async () => {
      assert.equal(await run(node, 'import.mjs'), 'ada true function')
    })

    test('has a command line', async () => {
      const program = path.join('node_modules', 'dist-lock', 'bin', 'dist-lock.js')
      const memory = ['--url', 'memory:', 'a']
      const output = await run(node, program, 'run', ...memory, '--', node, '-p', '"runs"')
      assert.equal(output, 'runs')
    })

    test('works in a worker thread, which sees the locks of the main thread', async () => {
      assert.equal(await run(node, 'worker.cjs'), 'false worker')
    })
  })
}

test('the installed package works from TypeScript, as ESM and as CommonJS', async () => {
  const tsc = path.join(path.dirname(require.resolve('typescript-7/package.json')), 'bin/tsc')
  const options = ['--strict', '--module', 'node16', '--target', 'es2022', '--types', 'node']
  const typeRoots = path.join(path.dirname(require.resolve('@types/node/package.json')), '..')

  await run(
    process.execPath,
    tsc,
    ...options,
    '--typeRoots',
    typeRoots,
    'program.mts',
    'program.cts',
  )

  assert.equal(await run(process.execPath, 'program.mjs'), 'ada true function')
  assert.equal(await run(process.execPath, 'program.cjs'), 'ada true function')
})

test('without an addon, the error says which package is missing', async () => {
  const error = await run(process.execPath, '-p', failure(bare))
  assert.match(error, /^MODULE_NOT_FOUND .*addon/)
  assert.match(error, new RegExp(`npm install ${addonName(platformName())}@\\d`))
})

test("with only the main tarball, the error names the addon's tarball, and installing that fixes it", async () => {
  const both = path.join(directory, 'both')
  install(both, packMain(fs.mkdtempSync(path.join(directory, 'tarball-'))))
  const addon = path.basename(packed.addon)

  const error = await run(process.execPath, '-p', failure(both))
  assert.match(error, /^MODULE_NOT_FOUND .*addon/)
  assert.ok(error.includes(addon), error)
  assert.match(error, new RegExp(`deployment tool.*list ${addonName(platformName())} `))

  npm(both, 'install', '--offline', '--no-audit', packed.addon)
  assert.equal(await run(process.execPath, '-p', failure(both)), 'loaded')
})

test('without an addon, the command line reports that and exits with 70', () => {
  const program = path.join(bare, 'node_modules/dist-lock/bin/dist-lock.js')
  const { status, stderr } = spawnSync(process.execPath, [program, 'show', 'a'])
  assert.equal(status, 70)
  assert.match(String(stderr), /^dist-lock.* addon .+\n(- .+\n|  .+\n)+$/)
})

test('on an unsupported platform, the error lists the supported ones', async () => {
  const error = await run(
    process.execPath,
    '-p',
    failure(bare, `Object.defineProperty(process, 'arch', { value: 'mips' })`),
  )
  assert.match(error, /^MODULE_NOT_FOUND .*addon.*\w+-mips/)
  assert.match(error, /linux-x64-gnu, /)
})

test('with an addon that cannot be loaded, the error says why', async () => {
  const broken = path.join(directory, 'broken.node')
  fs.writeFileSync(broken, 'not an addon')
  const setting = `process.env.NAPI_RS_NATIVE_LIBRARY_PATH = ${JSON.stringify(broken)}`
  const error = await run(process.execPath, '-p', failure(bare, setting))
  assert.match(error, /^ERR_DLOPEN_FAILED .*addon/)
  assert.match(error, /broken\.node/)
})

test('if a bundler has replaced the addon with its path, the error names the bundler', async () => {
  const fileLoader = `require.extensions['.node'] = (module) => (module.exports = './1a2b.node')`
  const error = await run(process.execPath, '-p', failure(project, fileLoader))
  assert.match(error, /^ERR_DLOPEN_FAILED .*addon/)
  assert.match(error, /bundler.*1a2b\.node.*external/s)
  assert.doesNotMatch(error, /version|reinstall/)
})

test('if Node forbids addons, the error explains how to allow them', async () => {
  const program = failure(project)
  const error = await run(process.execPath, '--no-addons', '-p', program)
  assert.match(error, /^ERR_DLOPEN_FAILED .*addon/)
  assert.match(error, /--allow-addons/)
})

test('the package loads with read access to the project only, and leaves process.report unchanged', async (t) => {
  const flag = ['--permission', '--experimental-permission'].find((name) =>
    process.allowedNodeEnvironmentFlags.has(name),
  )
  if (!flag) return t.skip('this Node has no permissions')
  const flags = [flag, '--allow-addons', `--allow-fs-read=${fs.realpathSync(project)}/*`]

  const program = `typeof require('dist-lock') + process.report.excludeNetwork`
  assert.equal(await run(process.execPath, ...flags, '--print', program), 'functionfalse')
})

test('an addon from another version is rejected, because its numeric protocol may differ', async () => {
  const outdated = path.join(directory, 'outdated')
  fs.cpSync(bare, outdated, { recursive: true })
  const addon = path.join(outdated, 'node_modules', addonName(platformName()))
  fs.mkdirSync(addon, { recursive: true })
  fs.writeFileSync(path.join(addon, 'index.js'), 'exports.VERSION = "1.0.0"')

  const error = await run(process.execPath, '-p', failure(outdated))

  assert.match(error, /^ERR_DLOPEN_FAILED .*addon/)
  assert.match(error, /version 1\.0\.0.*\d/)
})

/** The supported Node versions, or only the current one if npm has no binaries for this platform. */
function versions() {
  if (platformName() !== 'linux-x64-gnu') return [process.versions.node]
  return VERSIONS
}

async function run(node, ...args) {
  const { stdout } = await promisify(execFile)(node, args, { cwd: project })
  return stdout.trim()
}

/** Returns a program that prints the error from requiring the package in `directory`. */
function failure(directory, before = '') {
  const name = JSON.stringify(path.join(directory, 'node_modules/dist-lock'))
  return `${before}
    try { require(${name}); 'loaded' } catch (error) { error.code + ' ' + error.message }`
}
