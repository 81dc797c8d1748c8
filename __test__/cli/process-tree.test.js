'use strict'

// How `dist-lock run` keeps track of its command, and of what that has started.
//
// Known limits, too rare for docs/limitations.md:
// - A process escapes `run` if it has left the command's process group and lost its parent. On Linux without
//   a terminal, it must also have left the session.
// - On a terminal, a process whose parent exits within two seconds of starting it escapes too. On Linux it is
//   still found if it keeps its process group and the DIST_LOCK_RUN variable.
// - Background processes are waited for only if a signal ended the command or `run` sent it one.
// - A module loaded through NODE_OPTIONS can end `run` and leave the command running. Set that variable for
//   the command only.

const assert = require('node:assert/strict')
const { spawn } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const { test } = require('node:test')
const { setImmediate: turn } = require('node:timers/promises')
const { Child } = require('../../lib/cli/child.js')
const { ProcessTree } = require('../../lib/cli/process-tree.js')
const { eventually } = require('../support/outcome.js')

/** Starts a shell that ends as the process does that it has started, and returns it with its family. */
async function startFamily(t) {
  const child = spawn('sh', ['-c', `sh -c 'echo runs; exec sleep 30' & wait $!`])
  const family = new ProcessTree(child.pid, false)
  t.after(() => {
    t.mock.restoreAll()
    new ProcessTree(child.pid, false).signal('SIGKILL')
  })
  await once(child.stdout, 'data')
  // Looks who is there.
  family.signal(0)
  return { child, family }
}

test('while processes cannot be listed, those that are known stay so, and get signals', async (t) => {
  const { child, family } = await startFamily(t)
  t.mock.method(fs, 'readdirSync', () => {
    throw new Error('EMFILE: too many open files')
  })

  assert.ok(family.hasSurvivors())
  family.signal('SIGKILL')

  const [code] = await once(child, 'exit')
  assert.equal(code, 128 + 9)
})

test('a process gets signals though its first thread has ended', async (t) => {
  if (!fs.existsSync('/proc/self/stat')) return t.skip('there is no /proc here')
  const child = spawn('sleep', ['30'])
  t.after(() => child.kill('SIGKILL'))
  const read = fs.readFileSync
  t.mock.method(fs, 'readFileSync', (file, encoding) => {
    const fields = read(file, encoding).split(' ')
    // Its state, and how many threads it has.
    if (file === `/proc/${child.pid}/stat`) Object.assign(fields, { 2: 'Z', 19: 2 })
    return fields.join(' ')
  })

  new ProcessTree(child.pid, false).signal('SIGTERM')

  assert.deepEqual(await once(child, 'exit'), [null, 'SIGTERM'])
})

test('a command that is stopped for two reasons is asked once', async (t) => {
  const signal = t.mock.method(ProcessTree.prototype, 'signal')
  const child = new Child(['sleep', '30'], process.env)

  child.stop(30000)
  child.stop(30000)

  assert.equal(await child.ended, 'SIGTERM')
  assert.equal(signal.mock.calls.filter((call) => call.arguments[0] === 'SIGTERM').length, 1)
})

test('a process that has got the id of one that has ended does not count', async (t) => {
  if (!fs.existsSync('/proc/self/stat')) return t.skip('there is no /proc here')
  const { family } = await startFamily(t)
  assert.ok(family.hasSurvivors())
  const read = fs.readFileSync
  t.mock.method(fs, 'readFileSync', (...args) => {
    const fields = read(...args).split(' ')
    fields[21] = 'later'
    return fields.join(' ')
  })

  assert.ok(!family.hasSurvivors())
})

test('what belongs to another user is known to get no signals', async (t) => {
  const { family } = await startFamily(t)
  assert.ok(family.canSignal())
  t.mock.method(process, 'kill', () => {
    throw Object.assign(new Error('kill EPERM'), { code: 'EPERM' })
  })

  assert.ok(!family.canSignal())
  assert.ok(family.hasSurvivors())
})

test('once the command has ended, no signal is sent to its id, which another process may have', async (t) => {
  const child = new Child(['true'], process.env)
  await child.ended
  const kill = t.mock.method(process, 'kill', () => true)

  child.forward('SIGTERM')

  assert.equal(kill.mock.callCount(), 0)
})

test('a command that cannot be started can be stopped, as when its lock is lost at once', async () => {
  const child = new Child(['no-such-command-here'], process.env)

  child.stop(0)

  await assert.rejects(child.ended, { code: 'ENOENT' })
  // What goes wrong after that fails this test.
  await turn()
})

test('what was just starting when the command was killed is killed, too', async (t) => {
  const signal = t.mock.method(ProcessTree.prototype, 'signal', () => {})
  const kills = () => signal.mock.calls.filter((call) => call.arguments[0] === 'SIGKILL').length
  let looks = 0
  t.mock.method(ProcessTree.prototype, 'hasSurvivors', () => kills() < 2 && ++looks < 50)
  const child = new Child(['true'], process.env)

  child.stop(0)
  await child.ended

  assert.equal(kills(), 2)
})

test('without a terminal, what has left the process group and lost its parent is known', async (t) => {
  if (!fs.existsSync('/proc/self/stat')) return t.skip('there is no /proc here')
  const script = `timeout 10 sh -c 'echo runs; exec sleep 10'; exit`
  const child = spawn('sh', ['-c', script], { detached: true })
  const family = new ProcessTree(child.pid, true)
  await once(child.stdout, 'data')

  child.kill()
  await once(child, 'exit')

  assert.ok(family.hasSurvivors())
  family.signal('SIGKILL')
  await eventually(() => !family.hasSurvivors(), 'all of it ends')
})
