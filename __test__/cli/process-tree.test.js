'use strict'

// How `dist-lock run` tracks its command and the descendants.
//
// In detail, these are the processes that docs/limitations.md says can outlive the lock:
// - A process escapes `run` if it has left the command's process group and lost its parent. On Linux without
//   a terminal, it must also have left the session.
// - On a terminal, a process whose parent exits within two seconds of starting it escapes too. On Linux it is
//   still found if it keeps its session and the DIST_LOCK_RUN variable.
// - Background processes are waited for only if a signal ended the command or `run` sent it one.

const assert = require('node:assert/strict')
const { spawn } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { test } = require('node:test')
const { setImmediate: turn } = require('node:timers/promises')
const { Child } = require('../../lib/cli/child.js')
const { ProcessTree } = require('../../lib/cli/process-tree.js')
const { eventually } = require('../support/outcome.js')

/** Starts a shell that exits with the status of its child, and returns it with its process tree. */
async function startTree(t) {
  const child = spawn('sh', ['-c', `sh -c 'echo runs; exec sleep 30' & wait $!`])
  const tree = new ProcessTree(child.pid, false)
  t.after(() => {
    t.mock.restoreAll()
    new ProcessTree(child.pid, false).signal('SIGKILL')
  })
  await once(child.stdout, 'data')
  // Signal 0 only refreshes the tree.
  tree.signal(0)
  return { child, tree }
}

test('known processes are still tracked and signalled if processes cannot be listed', async (t) => {
  const { child, tree } = await startTree(t)
  t.mock.method(fs, 'readdirSync', () => {
    throw new Error('EMFILE: too many open files')
  })

  assert.ok(tree.hasSurvivors())
  tree.signal('SIGKILL')

  const [code] = await once(child, 'exit')
  assert.equal(code, 128 + 9)
})

test('a process is signalled even if its main thread has exited', async (t) => {
  if (!fs.existsSync('/proc/self/stat')) return t.skip('/proc is not available')
  const child = spawn('sleep', ['30'])
  t.after(() => child.kill('SIGKILL'))
  const read = fs.readFileSync
  t.mock.method(fs, 'readFileSync', (file, encoding) => {
    const fields = read(file, encoding).split(' ')
    // The state and the thread count.
    if (file === `/proc/${child.pid}/stat`) Object.assign(fields, { 2: 'Z', 19: 2 })
    return fields.join(' ')
  })

  new ProcessTree(child.pid, false).signal('SIGTERM')

  assert.deepEqual(await once(child, 'exit'), [null, 'SIGTERM'])
})

test('a command that is stopped twice receives one SIGTERM', async (t) => {
  const signal = t.mock.method(ProcessTree.prototype, 'signal')
  const child = new Child(['sleep', '30'], process.env)

  child.stop(30000)
  child.stop(30000)

  assert.equal(await child.ended, 'SIGTERM')
  assert.equal(signal.mock.calls.filter((call) => call.arguments[0] === 'SIGTERM').length, 1)
})

test('a process that reuses a known pid is not tracked', async (t) => {
  if (!fs.existsSync('/proc/self/stat')) return t.skip('/proc is not available')
  const { tree } = await startTree(t)
  assert.ok(tree.hasSurvivors())
  const read = fs.readFileSync
  t.mock.method(fs, 'readFileSync', (...args) => {
    const fields = read(...args).split(' ')
    fields[21] = 'later'
    return fields.join(' ')
  })

  assert.ok(!tree.hasSurvivors())
})

test('a process of another user is tracked, but cannot be signalled', async (t) => {
  const { tree } = await startTree(t)
  assert.ok(tree.canSignal())
  t.mock.method(process, 'kill', () => {
    throw Object.assign(new Error('kill EPERM'), { code: 'EPERM' })
  })

  assert.ok(!tree.canSignal())
  assert.ok(tree.hasSurvivors())
})

test('no signal is sent after the command has exited, because its pid may be reused', async (t) => {
  const child = new Child(['true'], process.env)
  await child.ended
  const kill = t.mock.method(process, 'kill', () => true)

  child.forward('SIGTERM')

  assert.equal(kill.mock.callCount(), 0)
})

test('stopping a command that failed to start is safe', async () => {
  const child = new Child(['no-such-command-here'], process.env)

  child.stop(0)

  await assert.rejects(child.ended, { code: 'ENOENT' })
  // A later uncaught error fails this test.
  await turn()
})

test('a process that missed SIGKILL while being forked is killed too', async (t) => {
  const signal = t.mock.method(ProcessTree.prototype, 'signal', () => {})
  const kills = () => signal.mock.calls.filter((call) => call.arguments[0] === 'SIGKILL').length
  let checks = 0
  t.mock.method(ProcessTree.prototype, 'hasSurvivors', () => kills() < 2 && ++checks < 50)
  const child = new Child(['true'], process.env)

  child.stop(0)
  await child.ended

  assert.equal(kills(), 2)
})

test('without a terminal, an orphan that left the process group is still tracked', async (t) => {
  if (!fs.existsSync('/proc/self/stat')) return t.skip('/proc is not available')
  const script = `timeout 10 sh -c 'echo runs; exec sleep 10'; exit`
  const child = spawn('sh', ['-c', script], { detached: true })
  const tree = new ProcessTree(child.pid, true)
  await once(child.stdout, 'data')

  child.kill()
  await once(child, 'exit')

  assert.ok(tree.hasSurvivors())
  tree.signal('SIGKILL')
  await eventually(() => !tree.hasSurvivors(), 'all of it ends')
})

test('a restored tree does not signal a process group that has reused its id', (t) => {
  const child = spawn('sleep', ['30'], { detached: true })
  t.after(() => child.kill('SIGKILL'))
  const tree = new ProcessTree(child.pid, true)
  tree.identify()
  const earlier = JSON.stringify(tree, (key, value) => (key === 'started' ? 'earlier' : value))
  const kill = t.mock.method(process, 'kill', () => true)

  ProcessTree.fromJSON(JSON.parse(earlier)).signal('SIGTERM')

  assert.equal(kill.mock.callCount(), 0)
})

test('on Windows, taskkill gets the tree while its root is still alive', async (t) => {
  const root = (process.env.SystemRoot = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-')))
  const { platform } = process
  t.after(() => {
    Object.defineProperty(process, 'platform', { value: platform })
    fs.rmSync(root, { recursive: true })
  })
  const program = path.join(root, 'System32', 'taskkill.exe')
  fs.mkdirSync(path.dirname(program))
  fs.writeFileSync(program, '#!/bin/sh\necho "$@" > "$0.log"; kill -9 "$2"', { mode: 0o755 })
  const child = spawn('sleep', ['30'])
  Object.defineProperty(process, 'platform', { value: 'win32' })

  new ProcessTree(child.pid, false).signal('SIGTERM')

  assert.deepEqual(await once(child, 'exit'), [null, 'SIGKILL'])
  assert.equal(fs.readFileSync(`${program}.log`, 'utf8'), `/pid ${child.pid} /t /f\n`)
})
