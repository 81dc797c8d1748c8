'use strict'

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { after, before, describe, test } = require('node:test')

const TYPES = path.join(__dirname, '../types')

/** Checks only how the declarations are used, without checking the declarations themselves again. */
const QUICK = ['--skipLibCheck']

for (const compiler of ['typescript', 'typescript-7']) {
  describe(`TypeScript ${version(compiler)}`, () => {
    test('accepts valid code and rejects invalid code, from ESM and CommonJS', async () => {
      assert.equal(await compile(compiler, 'tsconfig.json'), '')
    })

    test('needs neither Node nor DOM types', async () => {
      assert.equal(await compile(compiler, 'tsconfig.bare.json'), '')
    })

    test("blames a misspelt option, not the lock's name", async () => {
      const lines = fs.readFileSync(path.join(TYPES, 'misspelt.mts'), 'utf8').split('\n')
      const typos = lines.flatMap((line, index) =>
        line.includes('tll') ? `${index + 1},${line.indexOf('tll') + 1}` : [],
      )

      const output = await compile(compiler, 'tsconfig.misspelt.json', ...QUICK)

      const errors = output.split(/^(?=\S)/m)
      const positions = errors.map((error) => error.match(/\((\d+,\d+)\)/)?.[1])
      assert.deepEqual(positions, typos, output)
      for (const error of errors) assert.match(error, /'tll' does not exist/)
    })
  })
}

// The tests above show that both compilers agree. This one is five times as fast.
const FAST = 'typescript-7'

test('the types resolve with node16 and bundler module resolution', async () => {
  assert.equal(await compile(FAST, 'tsconfig.json', '--module', 'node16', ...QUICK), '')
  assert.equal(await compile(FAST, 'tsconfig.bundler.json', ...QUICK), '')
})

test('clients are accepted with their own type declarations', async () => {
  assert.equal(await compile(FAST, 'tsconfig.clients.json'), '')
})

test('the examples in the declarations compile', async () => {
  assert.equal(await compile(FAST, path.join(EXAMPLES, 'tsconfig.json'), ...QUICK), '')
})

const EXAMPLES = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-examples-'))

before(() => {
  const files = examples().map((code, index) => {
    const file = path.join(EXAMPLES, `example-${index}.mts`)
    fs.writeFileSync(file, `${surroundings(code)}\n${code}`)
    return file
  })
  const config = {
    extends: path.join(TYPES, 'tsconfig.json'),
    compilerOptions: { typeRoots: [path.dirname(packageDirectory('@types/node'))] },
    files,
  }
  fs.writeFileSync(path.join(EXAMPLES, 'tsconfig.json'), JSON.stringify(config))
})

after(() => fs.rmSync(EXAMPLES, { recursive: true, force: true }))

function examples() {
  const manual = ['index.d.ts', 'types/lock.d.ts', 'types/errors.d.ts', 'types/web-locks.d.ts']
    .map((file) => fs.readFileSync(path.join(__dirname, '../..', file), 'utf8'))
    .join('\n')
  const blocks = [...manual.matchAll(/```js\n(.*?)```/gs)]
  assert.ok(blocks.length > 5)
  return blocks.map(([, code]) => code.replace(/^ *\* ?/gm, ''))
}

/** Declares the names that an example uses without defining them. */
function surroundings(code) {
  const lines = [`import distLock, { LockError, type Lock } from 'dist-lock'`]
  const declarations = {
    locks: 'distLock.DistLock',
    lock: 'Lock',
    id: 'string',
    url: 'string',
    createClient: '() => distLock.Client',
    makeReport: '(how: object) => Promise<number>',
    sendInvoice: '(id: number, options: object) => Promise<void>',
    stop: '() => void',
  }
  for (const [name, type] of Object.entries(declarations)) {
    const isOwn = new RegExp(`const ${name} =`).test(code)
    if (!isOwn) lines.push(`declare const ${name}: ${type}`)
  }
  return lines.join('\n')
}

/** Returns the compiler's diagnostics, or an empty string on success. */
function compile(compiler, project, ...options) {
  const tsc = path.join(packageDirectory(compiler), 'bin/tsc')
  const args = [tsc, '--pretty', 'false', '-p', path.resolve(TYPES, project), ...options]
  return new Promise((resolve) => {
    execFile(process.execPath, args, (error, stdout, stderr) => {
      resolve(stdout + stderr || error?.message || '')
    })
  })
}

function version(compiler) {
  return require(`${compiler}/package.json`).version
}

function packageDirectory(name) {
  return path.dirname(require.resolve(`${name}/package.json`))
}
