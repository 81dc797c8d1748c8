'use strict'

const { startGateway } = require('./gateway.js')

/**
 * Starts a gateway that changes how Redis commands behave when a script calls them.
 *
 * @param {string} patch the body of a Lua function of `call, command, ...` that replaces `redis.call`
 *   and `redis.pcall`
 */
function startPatchedRedis(t, server, patch) {
  const prelude = `
local function patch(call) return function(command, ...) ${patch} end end
local redis = setmetatable({ call = patch(redis.call), pcall = patch(redis.pcall) }, { __index = redis })
`
  return startGateway(t, server, ([name, script, ...others]) => {
    if (name === 'EVALSHA') return 'NOSCRIPT No matching script.'
    if (name === 'EVAL') return [name, prelude + script, ...others]
  })
}

module.exports = { startPatchedRedis }
