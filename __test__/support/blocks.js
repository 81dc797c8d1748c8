'use strict'

// Runs single code blocks of the manual in this process, with variables that a test provides.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const path = require('node:path')

const AsyncFunction = (async () => {}).constructor

/** The first code block on a page that contains `text`. */
function exampleWith(page, text) {
  const markdown = fs.readFileSync(path.join(__dirname, '../..', page), 'utf8')
  const examples = [...markdown.matchAll(/```\w[^\n]*\n(.*?)```/gs)].map(([, code]) => code)
  return examples.find((code) => code.includes(text)) ?? assert.fail(`${page} has no ${text}`)
}

/** Runs the body of an async function. `variables` must provide what it imports. */
function evaluate(code, variables) {
  const body = code.replace(/^import .*/gm, '')
  return new AsyncFunction(...Object.keys(variables), body)(...Object.values(variables))
}

/** Wraps a manager so that a block's `timeout` cannot end on a machine that is short of CPU. */
function withLongTimeout(locks) {
  return {
    request: (name, options, callback) =>
      locks.request(name, { ...options, timeout: 60_000 }, callback),
  }
}

module.exports = { evaluate, exampleWith, withLongTimeout }
