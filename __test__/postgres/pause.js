'use strict'

// A module for `--require`. Stops the whole process, including renewal, just before it first sends the statement in
// PAUSE_BEFORE.

const fs = require('node:fs')
const { Client } = require('../../examples/node_modules/pg')

const { query } = Client.prototype

Client.prototype.query = function (...args) {
  if (args[0] === process.env.PAUSE_BEFORE) {
    Client.prototype.query = query
    fs.writeSync(1, 'paused\n')
    process.kill(process.pid, 'SIGSTOP')
  }
  return query.apply(this, args)
}
