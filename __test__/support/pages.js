'use strict'

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, before, describe, test } = require('node:test')
const ts = require('typescript')
const { evaluate } = require('./blocks.js')
const { freePort, sharedRedis } = require('./redis.js')

const ROOT = path.join(__dirname, '../..')

/** Stubs for the application functions that examples use but do not define. */
const STUBS = {
  backup: 'async () => {}',
  charge: 'async () => {}',
  encode: 'async () => {}',
  isSent: 'async () => false',
  makeReport: `async () => 'done'`,
  migrate: 'async () => {}',
  sendInvoice: 'async () => {}',
  step: 'async () => {}',
}

/**
 * Tests that every example on a page runs as written and prints what its comments say. `dist-lock`
 * resolves to this repository, `STUBS` defines what examples omit, and each example has its own
 * database. A block marked `js no-run` needs something that tests lack, and is only parsed.
 */
function testExamples(page) {
  const redis = sharedRedis({ args: ['--databases', '100'] })
  const examples = [...read(page).matchAll(/```js( no-run)?\n(.*?)```/gs)]

  let dir

  before(async () => {
    await redis.started
    dir = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-page-'))
    fs.mkdirSync(path.join(dir, 'node_modules'))
    link('dist-lock', ROOT)
    for (const [name, alias] of Object.entries({ redis: 'redis-6', ioredis: 'ioredis-5' })) {
      link(name, path.dirname(require.resolve(`${alias}/package.json`)))
    }
    for (const name of ['redlock', 'redis-semaphore'])
      link(name, path.join(ROOT, 'node_modules', name))
  })
  after(() => fs.rmSync(dir, { recursive: true, force: true }))

  describe(page, { concurrency: 2 }, () => {
    for (const [index, [, isParseOnly, code]] of examples.entries()) {
      const first = code.trim().split('\n')[0]
      if (isParseOnly) {
        test(`example ${index + 1} is valid JavaScript: ${first}`, () =>
          assert.deepEqual(syntaxErrors(code), []))
        continue
      }
      test(`example ${index + 1} runs and prints the documented output: ${first}`, async () => {
        const { code: exitCode, stdout, stderr } = await run(code, index)

        assert.equal(exitCode, 0, stderr)
        assert.doesNotMatch(stderr, /DIST_LOCK_USED_AFTER_RELEASE/)
        for (const text of expectedOutput(code)) {
          assert.ok(stdout.split('\n').includes(text), `${text}\nis not among\n${stdout}${stderr}`)
        }
      })
    }
  })

  function link(name, target) {
    fs.symlinkSync(target, path.join(dir, 'node_modules', name))
  }

  async function run(code, index) {
    const file = path.join(dir, `example-${index}.${isModule(code) ? 'mjs' : 'js'}`)
    const program = isModule(code)
      ? `${preamble(code)}\n${code}`
      : `${preamble(code)}\nasync function main() {\n${code}\n}\nmain()`
    const server = `127.0.0.1:${redis.port}/${index}`
    // Examples use port 1 for an unreachable server, but something might be listening there.
    const unreachable = `127.0.0.1:${await freePort()}`
    const source = program
      .replaceAll('localhost:6379', server)
      .replace(/localhost:1\b/g, unreachable)
    fs.writeFileSync(file, runnable(source))
    return new Promise((resolve) => {
      const options = { timeout: 20000, env: { ...process.env, REDIS_URL: `redis://${server}` } }
      execFile(process.execPath, [file], options, (error, stdout, stderr) => {
        resolve({ code: error ? (error.code ?? error.signal) : 0, stdout, stderr })
      })
    })
  }
}

function read(page) {
  return fs.readFileSync(path.join(ROOT, page), 'utf8')
}

const isModule = (code) => /^ *import /m.test(code)

/** Defines what an example uses but does not define. */
function preamble(code) {
  const uses = (name) => new RegExp(`\\b${name}\\b`).test(code)
  const defines = (name) =>
    new RegExp(`(?:\\b${name} = |(?:function|import) ${name}\\b)`).test(code)
  const lines = Object.entries(STUBS)
    .filter(([name]) => uses(name) && !defines(name))
    .map(([name, value]) => `const ${name} = ${value}`)
  const load = isModule(code) ? `(await import('dist-lock')).default` : `require('dist-lock')`
  if (uses('distLock') && !defines('distLock')) lines.push(`const distLock = ${load}`)
  if (uses('locks') && !defines('locks')) {
    lines.push(`const locks = ${load}('redis://localhost:6379')`)
  }
  return lines.join('\n')
}

/** Transpiles `await using` for Node versions that do not support it. */
function runnable(program) {
  if (!program.includes('await using')) return program
  const compilerOptions = { target: ts.ScriptTarget.ES2022, module: ts.ModuleKind.CommonJS }
  return ts.transpileModule(program, { compilerOptions }).outputText
}

/**
 * Like `evaluate`, but also supports `await using`.
 *
 * @param {string} code   the body of an async function
 * @param {Record<string, unknown>} variables
 */
function runBlock(code, variables) {
  const main = runnable(`async function main() {\n${code}\n}`)
  return evaluate(`${main}\nreturn main()`, variables)
}

function syntaxErrors(code) {
  const program = isModule(code) ? code : `async function main() {\n${code}\n}`
  const { diagnostics } = ts.transpileModule(program, {
    reportDiagnostics: true,
    fileName: 'example.js',
  })
  return diagnostics.map(({ messageText }) => messageText)
}

/** The expected output of an example: the comment after or below each `console.log`. */
function expectedOutput(code) {
  return [...code.matchAll(/console\.log\([^\n]*\)+\s*\/\/ ([^\n]*)/g)].map(([, text]) => text)
}

module.exports = { ROOT, read, runBlock, testExamples }
