'use strict'

const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, before, test } = require('node:test')
const ts = require('typescript')
const { evaluate, exampleWith } = require('../support/blocks.js')
const { managerFor } = require('../support/manager.js')
const { ROOT, read, testExamples } = require('../support/pages.js')
const { startRedis } = require('../support/redis.js')

testExamples('README.md')

const page = read('README.md')
const first = exampleWith('README.md', "'memory:'")
const printed = page.match(/It prints `(.+?)`, then `(.+?)`/).slice(1)

let folder

before(() => {
  folder = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-first-'))
  fs.mkdirSync(path.join(folder, 'node_modules'))
  fs.symlinkSync(ROOT, path.join(folder, 'node_modules/dist-lock'))
})
after(() => fs.rmSync(folder, { recursive: true, force: true }))

test('the first example passes its token to the read and to the write, as fencing requires', async (t) => {
  const code = exampleWith('README.md', 'isSent(42')
  const tokens = []
  const record = (id, options) => void tokens.push(options?.token)
  const distLock = () => managerFor(t, 'memory:')

  await evaluate(code, { distLock, isSent: record, sendInvoice: record })

  assert.ok(tokens[1] > 0)
  assert.deepEqual(tokens, [tokens[1], tokens[1]])
})

test('the in-memory example runs when saved under the file name that the README gives', () => {
  const [, name] = page.match(/Save this as `(.+?)`, and run `node \1`/)

  assert.deepEqual(run(save(name, first)), printed)
})

test('the in-memory example runs as CommonJS with the line in its comment', () => {
  const code = first.replace(/^import .* \/\/ in CommonJS: (.*)$/m, '$1')

  assert.match(code, /^const distLock = require\('dist-lock'\)$/m)
  assert.deepEqual(run(save('first.cjs', code)), printed)
})

test('the in-memory example also compiles and runs as TypeScript', () => {
  const file = save('typed.mts', first)
  const options = { strict: true, module: ts.ModuleKind.NodeNext, types: [], skipLibCheck: true }
  const program = ts.createProgram([file], options)

  const diagnostics = [...ts.getPreEmitDiagnostics(program), ...program.emit().diagnostics]

  assert.deepEqual(
    diagnostics.map(({ messageText }) => messageText),
    [],
  )
  assert.deepEqual(run(path.join(folder, 'typed.mjs')), printed)
})

test('the callback example also runs on version 2', async (t) => {
  const { url } = await startRedis(t)
  const [, example] = page.match(/## Upgrading from version 2.*?```js\n(.*?)```/s)
  const code = example
    .replace("'dist-lock'", JSON.stringify(require.resolve('dist-lock-2')))
    .replace("'ioredis'", JSON.stringify(require.resolve('ioredis-5')))
    .replace('redis://localhost:6379', url)

  assert.deepEqual(run(save('version-2.cjs', code)), ['worker 7'])
})

function save(name, code) {
  const file = path.join(folder, name)
  fs.writeFileSync(file, code)
  return file
}

/** The lines that a program prints. */
function run(file) {
  return execFileSync(process.execPath, [file], { encoding: 'utf8' }).trim().split('\n')
}
