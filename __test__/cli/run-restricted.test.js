'use strict'

// `dist-lock run` on hosts that restrict their shells or Node.

const assert = require('node:assert/strict')
const childProcess = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const { isOnPath } = require('../../scripts/programs.js')
const { cli } = require('../support/cli.js')

test(
  'shell settings reach the command, but not the watchdog',
  { skip: !isOnPath('bash') },
  async (t) => {
    const { spawn } = childProcess
    const mock = t.mock.method(childProcess, 'spawn', (file, args, options) =>
      file === '/bin/sh'
        ? spawn('bash', args, { ...options, argv0: 'sh' })
        : spawn(file, args, options),
    )
    const settings = { TMOUT: '1', SHELLOPTS: 'errexit', 'BASH_FUNC_unused%%': '() { :; }' }
    const variables = { ...settings, LD_LIBRARY_PATH: `${process.env.LD_LIBRARY_PATH ?? ''}:/none` }
    const { env } = process
    process.env = { ...env, ...variables }
    t.after(() => (process.env = env))
    const { Child } = require('../../lib/cli/child.js')

    const { ended } = new Child(['sh', '-c', 'sleep 3; exit $((TMOUT + 6))'], process.env)

    assert.equal(await ended, 7)
    const watchdog = mock.mock.calls[0].arguments[2].env
    assert.deepEqual(
      Object.keys(variables).filter((name) => watchdog[name]),
      ['LD_LIBRARY_PATH'],
    )
  },
)

const model = ['--permission', '--experimental-permission'].find((flag) =>
  process.allowedNodeEnvironmentFlags.has(flag),
)

/** Starts `run` under Node's permission model, with read access to its own package only. */
function runRestricted(t, command, env) {
  const root = fs.realpathSync(path.join(__dirname, '../..'))
  const flags = [`--allow-fs-read=${root}/*`, '--allow-addons', '--allow-child-process']
  const args = [...flags, `${root}/bin/dist-lock.js`, 'run', '--json', 'a', '--', ...command]
  return cli(t, args, { DIST_LOCK_URL: 'memory:', ...env }, model)
}

/** An environment whose `ps` rejects the column `lstart`, as BusyBox's does. */
function withMinimalPs(t) {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-ps-'))
  t.after(() => fs.rmSync(folder, { recursive: true }))
  const script = '#!/bin/sh\ncase "$*" in *lstart*) exit 1;; esac\nPATH=${PATH#*:}\nexec ps "$@"\n'
  fs.writeFileSync(path.join(folder, 'ps'), script, { mode: 0o755 })
  return { PATH: `${folder}:${process.env.PATH}` }
}

const needsModel = { skip: !model || !process.allowedNodeEnvironmentFlags.has('--allow-addons') }

test(
  'if processes may not be listed, the command runs under the lock and gets signals',
  needsModel,
  async (t) => {
    const running = runRestricted(t, ['sh', '-c', `trap 'exit 7' TERM; echo runs; sleep 30 & wait`])
    await running.waitForOutput('runs')

    running.child.kill('SIGTERM')

    const { code, stderr } = await running
    assert.equal(code, 7)
    assert.match(stderr, /"started"[^]*"ended"[^]*"released"/)
  },
)

test(
  'if /proc may not be read, a descendant outside the process group gets signals',
  { skip: needsModel.skip || !isOnPath('setsid') || !isOnPath('ps') },
  async (t) => {
    const work = 'trap "echo got TERM; exit" TERM; echo runs; sleep 10 >/dev/null 2>&1 & wait'
    const running = runRestricted(
      t,
      ['sh', '-c', `setsid sh -c '${work}' & wait`],
      withMinimalPs(t),
    )
    await running.waitForOutput('runs')

    running.child.kill('SIGTERM')

    assert.equal((await running).stdout, 'runs\ngot TERM\n')
  },
)

test(
  'if files may not be inspected, a missing command still releases the lock',
  needsModel,
  async (t) => {
    const { code, stderr } = await runRestricted(t, ['no-such-command-here'])

    assert.equal(code, 127)
    assert.match(stderr, /"failed"[^]*"released"/)
  },
)
