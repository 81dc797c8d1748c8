'use strict'

// A module for `--require`. Fails a test file that is still running long after its last test, and lists what keeps it
// alive. Otherwise the file would only time out, minutes later and without a reason.

const { writeSync } = require('node:fs')
const { setTimeout } = require('node:timers')
const { isMainThread } = require('node:worker_threads')

/** Milliseconds for the `after` hooks and for closing connections, also on a busy machine. */
const EXIT_TIMEOUT = Number(process.env.TEST_EXIT_TIMEOUT ?? 30_000)

// The test runner, worker threads and forked processes load this module too.
if (isMainThread && process.env.NODE_TEST_CONTEXT && process.argv[1]?.endsWith('.test.js')) {
  require('node:test').after(() => void setTimeout(fail, EXIT_TIMEOUT).unref())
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
    `Resources: ${process.getActiveResourcesInfo().join(', ')}`,
    'Handles:',
    ...handles,
  ]
  writeSync(2, `\n${lines.join('\n')}\n`)
  process.exit(1)
}
