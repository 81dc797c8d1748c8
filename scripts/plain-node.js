'use strict'

// Runs Node with these arguments, without the certificates that the user has added for downloads. Tests start thousands of
// processes, and each would take three times as long to start with a file of all authorities.

const { spawnSync } = require('node:child_process')

delete process.env.NODE_EXTRA_CA_CERTS
const { status } = spawnSync(process.execPath, process.argv.slice(2), { stdio: 'inherit' })
process.exitCode = status ?? 1
