'use strict'

// The entry point of the processes that `process.js` starts.

const { runInThisContext } = require('node:vm')
const { openConnection } = require('../support/connection.js')

const [, , folder, url] = process.argv
const distLock = require(folder)
const here = {
  distLock,
  locks: distLock(url),
  url,
  require,
  kept: {},
  connect: () => openConnection({ host: '127.0.0.1', port: Number(new URL(url).port) }),
}

process.on('message', async ({ number, main, args }) => {
  try {
    // The parentheses make the function an expression.
    const value = await runInThisContext(`(${main})`)(here, ...args)
    process.send({ number, value })
  } catch (error) {
    process.send({ number, error: error?.stack ?? String(error) })
  }
})
process.on('disconnect', () => process.exit())
