'use strict'

// Runs Node with these arguments, without the certificates that the user has added for downloads. Tests start thousands of
// processes, and each would take three times as long to start with a file of all authorities. The warnings that tests ask for
// are not printed.

const { spawnSync } = require('node:child_process')

delete process.env.NODE_EXTRA_CA_CERTS
const quiet = ['--disable-warning=DistLockWarning'].filter((flag) =>
  process.allowedNodeEnvironmentFlags.has(flag),
)
const args = [...quiet, ...process.argv.slice(2)]
const { status } = spawnSync(process.execPath, args, { stdio: 'inherit' })
process.exitCode = status ?? 1
