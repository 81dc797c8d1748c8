'use strict'

// How `npm test` finds or installs Redis and OpenSSL. Shell scripts stand in for those programs and for the
// package managers, and the PATH has nothing else.

const assert = require('node:assert/strict')
const { spawnSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const { scripts } = require('../../package.json')

const ROOT = path.join(__dirname, '../..')

const redis = (version) => `echo 'Redis server v=${version}'`
const OPENSSL = 'echo OpenSSL 3.0.2'
const ROOT_USER = 'process.getuid = () => 0'
const ON_LINUX = `Object.defineProperty(process, 'platform', { value: 'linux' })`

/** A shell command that writes a program. */
const create = (file, script) =>
  `/bin/mkdir -p "\${${file}%/*}"; printf '#!/bin/sh\\n%s\\n' "${script}" > "$${file}"; /bin/chmod +x "$${file}"`
/** A package manager whose `install` puts this Redis on the PATH. */
const installs = (version, name = 'redis-server') =>
  `[ "$1" != install ] || { f=$PATH/${name}; ${create('f', redis(version))}; }`
/** The package redis-tools has the server's executable under this name only. */
const CHECKER = 'redis-check-rdb'
const MICROMAMBA = `f=$4/bin/redis-server; ${create('f', redis('8.8.0'))}`

/** Creates a machine with these programs and a clone that needs no build. */
function machine(t, programs, { preload = '', env = {} } = {}) {
  const clone = fs.realpathSync(fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-setup-')))
  t.after(() => fs.rmSync(clone, { recursive: true, force: true }))
  const write = (name, text) => {
    fs.mkdirSync(path.dirname(path.join(clone, name)), { recursive: true })
    fs.writeFileSync(path.join(clone, name), text, { mode: 0o755 })
  }
  for (const name of ['scripts', 'Cargo.toml'])
    fs.cpSync(path.join(ROOT, name), path.join(clone, name), { recursive: true })
  write('scripts/addon.js', 'exports.buildAddon = () => {}')
  write('preload.js', `${ON_LINUX}; process.getuid = () => 1000; ${preload}`)
  write('calls', '')
  for (const [name, script] of Object.entries({ openssl: OPENSSL, ...programs })) {
    const file = name.includes('/') ? name : `bin/${name}`
    write(file, `#!/bin/sh\necho "${name} $*" >> '${clone}/calls'\n${script}\n`)
  }
  fs.symlinkSync(process.execPath, path.join(clone, 'bin/node'))
  fs.symlinkSync('/usr/bin/env', path.join(clone, 'bin/env'))

  const all = { HOME: clone, PATH: `${clone}/bin`, NODE_OPTIONS: `-r ${clone}/preload.js`, ...env }
  return (script) => {
    const { status, output } = spawnSync('/bin/sh', ['-c', script], { cwd: clone, env: all })
    const calls = fs.readFileSync(path.join(clone, 'calls'), 'utf8')
    return { status, output: output.join(''), calls }
  }
}

test('a suitable server is used, and nothing is installed', (t) => {
  const programs = { 'redis-server': redis('6.2.6'), 'valkey-server': redis('9.0.0'), brew: '' }

  const { status, calls } = machine(t, programs)(scripts.pretest)

  assert.equal(status, 0)
  assert.doesNotMatch(calls, /brew/)
})

for (const [manager, programs, preload] of [
  ['apt-get', { 'apt-get': installs('7.0.15', CHECKER), micromamba: 'exit 1' }, ROOT_USER],
  ['Homebrew', { 'apt-get': 'exit 100', brew: installs('8.8.0') }],
  ['micromamba', { 'apt-get': 'exit 100', '.local/bin/micromamba': MICROMAMBA }],
]) {
  test(`a missing server is installed once, with ${manager}`, (t) => {
    const run = machine(t, programs, { preload })

    const [first, second] = [run(scripts.pretest), run(scripts.pretest)]

    assert.match(first.output, new RegExp(`^dist-lock: installing redis\\S* with ${manager}…\\n$`))
    assert.deepEqual([first.status, second.status, second.output], [0, 0, ''])
  })
}

test('apt installs no service and upgrades nothing, and its Redis runs from target/', (t) => {
  const programs = {
    'apt-get': installs('7.0.15', CHECKER),
    '.cargo/bin/rustc': 'echo rustc 1.99.0',
    '.cargo/bin/cargo': 'echo "$REDIS_SERVER"; exit 7',
  }
  const run = machine(t, programs, { preload: ROOT_USER })

  const { status, calls } = run(scripts.pretest)

  assert.equal(status, 0)
  assert.match(calls, /^apt-get install .*--no-upgrade.* redis-tools$/m)
  assert.match(run(scripts['test:rust']).output, /\/target\/programs\/.+\/redis-server$/m)
})

test('redis-tools that the user has installed is enough, without root', (t) => {
  const run = machine(t, { [CHECKER]: redis('7.0.15'), 'apt-get': 'exit 100' })

  const { status, output } = run(scripts.pretest)

  assert.deepEqual([status, output], [0, ''])
})

test('the demo does not take a server that cannot run', (t) => {
  const run = machine(t, { 'redis-server': 'exit 127', micromamba: MICROMAMBA })

  assert.match(run(scripts.demo.split(' && ')[0]).output, /installing redis/)
})

const UBUNTU_22 = {
  'apt-get': installs('6.0.16', CHECKER),
  'apt-cache': 'echo Version: 5:6.0.16-1ubuntu1',
}

test('the Redis 6 of apt is enough for the demo, but is not installed or advised for the tests', (t) => {
  const run = machine(t, UBUNTU_22, { preload: ROOT_USER })

  const tests = run(scripts.pretest)
  const demo = run(scripts.demo.split(' && ')[0])

  assert.equal(tests.status, 1)
  assert.match(tests.output, /Redis 7.*micromamba/)
  assert.doesNotMatch(tests.calls + tests.output, /apt-get install/)
  assert.match(demo.calls, /apt-get install .*redis-tools/)
})

const ON_MACOS = ON_LINUX.replace('linux', 'darwin')

for (const [situation, programs, options, advice] of [
  ['without root', { 'apt-get': '' }, {}, /sudo apt-get install redis-tools/],
  ['as root on Alpine', { apk: '' }, { preload: ROOT_USER }, /"apk add redis"/],
  ['on a Mac', {}, { preload: ON_MACOS }, /brew install redis/],
  ['on Windows', {}, { preload: ON_LINUX.replace('linux', 'win32') }, /WSL/],
  [
    'with a Redis without TLS',
    { 'redis-server': `${redis('7.4.0')}; echo Failed finding TLS support.`, dnf: '' },
    {},
    /TLS.*bin\/redis-server does not qualify: set REDIS_SERVER/,
  ],
  [
    'with LibreSSL',
    { 'redis-server': redis('8.8.0'), openssl: 'echo LibreSSL 3.3.6' },
    { preload: ON_MACOS },
    /OpenSSL 3.*brew install openssl@3/,
  ],
  [
    'if REDIS_SERVER is too old',
    { old: redis('6.2.6'), 'redis-server': redis('8.8.0') },
    { env: { REDIS_SERVER: 'old' } },
    /REDIS_SERVER .*Redis 7.*'old'/,
  ],
]) {
  test(`${situation}, the set-up says what to do`, (t) => {
    const { status, output } = machine(t, programs, options)(scripts.pretest)

    assert.equal(status, 1)
    assert.match(output, advice)
  })
}

test('the Rust tests get a Rust and a Redis that are not on the PATH', (t) => {
  const run = machine(t, {
    micromamba: MICROMAMBA,
    '.cargo/bin/rustc': 'echo rustc 1.99.0',
    '.cargo/bin/cargo': 'echo "$1 with $REDIS_SERVER"; exit 7',
  })
  run(scripts.pretest)

  const { status, output } = run(scripts['test:rust'])

  assert.equal(status, 7)
  assert.match(output, /^test with \/.+\/target\/programs\/.+\/redis-server$/m)
})
