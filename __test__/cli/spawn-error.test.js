'use strict'

// How `dist-lock run` explains a command that cannot be started.

const assert = require('node:assert/strict')
const { spawnSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, test } = require('node:test')
const distLock = require('../..')
const { explainSpawnError } = require('../../lib/cli/spawn-error.js')
const { cliInProcess } = require('../support/cli.js')

const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-spawn-error-'))
after(() => fs.rmSync(directory, { recursive: true, force: true }))

const run = (...command) =>
  cliInProcess(['run', '--url', 'memory:', 'a', '--', ...command], {
    PATH: [process.env.PATH, directory].join(path.delimiter),
  })

function script(content, mode = 0o755, name = `script-${fs.readdirSync(directory).length}`) {
  const file = path.join(directory, name)
  fs.writeFileSync(file, content, { mode })
  return file
}

for (const [what, command, code, expected] of [
  [
    'a script whose interpreter is missing',
    script('#! /no/such/sh -e\n'),
    127,
    /its first line \(#!\) names \/no\/such\/sh, which is missing/,
  ],
  ['a script with CRLF line endings', script('#!/bin/sh\r\ntrue\r\n'), 127, /Windows line endings/],
  [
    'a CRLF script in the PATH',
    path.basename(script('#!/bin/sh\r\n')),
    127,
    /Windows line endings/,
  ],
  [
    'a CRLF script with a space in its path',
    script('#!/bin/sh\r\n', 0o755, 'a b'),
    127,
    /Windows line endings/,
  ],
  [
    'a file that is not executable',
    script('#!/bin/sh\n', 0o644),
    126,
    /may not execute it.* chmod \+x$/,
  ],
  [
    'an interpreter that is not executable',
    script(`#!${script('', 0o644)}\n`),
    126,
    /may not execute \S+script-\d+, .*\(#!\)$/,
  ],
  ['a directory', directory, 126, /it is a directory$/],
  ['a path through a file', path.join(script(''), 'a'), 126, /not a directory$/],
  [
    'a path that does not exist',
    path.join(directory, 'none'),
    127,
    /command not found: there is no such file$/,
  ],
  [
    'a name that is not in the PATH',
    'no-such-command-here',
    127,
    /command not found: it is not in the PATH$/,
  ],
  ['a variable before the command', 'PASSWORD=hunter2', 127, /PASSWORD…: .* env to set variables$/],
  ['a command line in one argument', 'mysql -phunter2 shop', 127, /mysql…: .* sh -c/],
]) {
  test(`${what} is reported as the cause, with ${code}`, async () => {
    const ended = await run(command)

    assert.equal(ended.code, code)
    assert.match(ended.stderr, /^dist-lock: a: .+\n$/)
    assert.match(ended.stderr.trim(), expected)
    assert.doesNotMatch(ended.stderr, /hunter2/)
  })
}

test('a script without a shebang runs where Node can start it, as with glibc', async () => {
  const file = script('exit 3\n')
  const isRefused = spawnSync(file).error?.code === 'ENOEXEC'

  const { code, stderr } = await run(file)

  assert.equal(code, isRefused ? 126 : 3)
  assert.match(stderr, isRefused ? /must name its interpreter/ : /^$/)
})

test('a missing shebang is reported where the system rejects it, as on Alpine', () => {
  const { exitCode, why } = explainSpawnError(script('exit 3\n'), { code: 'ENOEXEC' })

  assert.equal(exitCode, 126)
  assert.match(why, /a script must name its interpreter in its first line, such as #!\/bin\/sh/)
})

test('ENOENT for an existing binary is attributed to a different C library', () => {
  assert.match(explainSpawnError(process.execPath, { code: 'ENOENT' }).why, /different C library$/)
})

test('a directory without search permission is reported as the cause', () => {
  const why = (file) => explainSpawnError(file, { code: 'EACCES' }).why

  assert.match(why('no-such-command-here'), /may not search a directory in the PATH$/)
  assert.match(why('/no/such/command'), /may not search its directory$/)
})

test('a command that fails to start releases its lock despite --min-hold', async () => {
  const args = ['run', '--url', 'memory:spawn-error', '--min-hold', '1h']

  const { code } = await cliInProcess([...args, 'a', '--', 'no-such-command-here'])

  assert.equal(code, 127)
  assert.equal(await distLock('memory:spawn-error').getAcquiredLock('a'), null)
})

test('an argument list that is too long is reported as the cause, with 126', async () => {
  const { code, stderr } = await run('true', 'x'.repeat(3_000_000))

  assert.equal(code, 126)
  assert.match(stderr, /^dist-lock: a: true: argument list too long: pass its arguments in a file/)
})

test('on Windows, the error explains how to run batch files', (t) => {
  const { platform } = process
  t.after(() => Object.defineProperty(process, 'platform', { value: platform }))
  Object.defineProperty(process, 'platform', { value: 'win32' })

  assert.deepEqual(explainSpawnError('npm', { code: 'ENOENT' }), {
    exitCode: 127,
    why: 'command not found: run batch files, such as npm, with cmd /c',
  })
})
