// @ts-check
'use strict'

// Runs Cargo for the npm scripts, with the Rust and the Redis that the set-up found. Neither need be on
// the PATH.

const { spawnSync } = require('node:child_process')
const { REDIS, findProgram } = require('./programs.js')
const { findRust } = require('./rust.js')

findRust()
const args = process.argv.slice(2)
const env = args[0] === 'test' ? { ...process.env, REDIS_SERVER: findProgram(REDIS) } : process.env
const { status } = spawnSync('cargo', args, { env, stdio: 'inherit' })
process.exitCode = status ?? 1
