'use strict'

// A module for `--require`. Fails a test file that is still running long after its last test, and lists what keeps it
// alive. Otherwise the file would only time out, minutes later and without a reason.
//
// A file must declare all its tests as it loads, because the time starts when those that are known have ended.

const { createHook } = require('node:async_hooks')
const { writeSync } = require('node:fs')
const { setTimeout } = require('node:timers')
const { isMainThread } = require('node:worker_threads')

/** Milliseconds for the `after` hooks and for closing connections, also on a busy machine. */
const EXIT_TIMEOUT = Number(process.env.TEST_EXIT_TIMEOUT ?? 30_000)

// The test runner, worker threads and forked processes load this module too.
if (isMainThread && process.env.NODE_TEST_CONTEXT && process.argv[1]?.endsWith('.test.js')) {
  require('node:test').after(() => {
    setTimeout(fail, EXIT_TIMEOUT).unref()
    createHook({ init: recordTimer, destroy: (id) => timers.delete(id) }).enable()
  })
}

/** The timers that were started after the last test, as by one that restarts itself. */
const timers = new Map()

function recordTimer(id, type, _trigger, timer) {
  if (type === 'Timeout') timers.set(id, { timer, origin: new Error('A timer was started') })
}

function fail() {
  // Unlike the list of resources, a report includes the handles of addons.
  process.report.excludeNetwork = true
  const handles = process.report
    .getReport()
    .libuv.filter((handle) => handle.is_active && handle.is_referenced)
    .map(({ address, is_active, is_referenced, ...details }) => JSON.stringify(details))
  const lines = [
    `${process.argv[1]} has not exited ${EXIT_TIMEOUT} ms after its last test.`,
    `Resources, including stdout and stderr: ${process.getActiveResourcesInfo().join(', ')}`,
    'Handles, where "async" is a worker thread or a pending call of the addon:',
    ...handles,
    ...[...timers.values()].filter(({ timer }) => timer.hasRef()).map(({ origin }) => origin.stack),
  ]
  writeSync(2, `\n${lines.join('\n')}\n`)
  process.exit(1)
}
