// @ts-check
'use strict'

// Runs Cargo for the npm scripts, with the Rust and the Redis that the set-up found. Neither need be on
// the PATH.

const { spawnSync } = require('node:child_process')
const { REDIS, findProgram } = require('./programs.js')
const { findRust } = require('./rust.js')

findRust()
const env = { ...process.env, REDIS_SERVER: findProgram(REDIS) }
const { status } = spawnSync('cargo', process.argv.slice(2), { env, stdio: 'inherit' })
process.exitCode = status ?? 1
