'use strict'

const { startGateway } = require('./gateway.js')

/**
 * Starts a gateway to a server whose scripts find some commands to behave otherwise.
 *
 * @param {string} odd the body of a Lua function of `call, command, ...`, which scripts call in place of `redis.call`
 *   and `redis.pcall`
 */
function startPatchedRedis(t, server, odd) {
  const before = `
local function odd(call) return function(command, ...) ${odd} end end
local redis = setmetatable({ call = odd(redis.call), pcall = odd(redis.pcall) }, { __index = redis })
`
  return startGateway(t, server, ([name, script, ...others]) => {
    if (name === 'EVALSHA') return 'NOSCRIPT No matching script.'
    if (name === 'EVAL') return [name, before + script, ...others]
  })
}

module.exports = { startPatchedRedis }
