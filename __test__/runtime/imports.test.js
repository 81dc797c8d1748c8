'use strict'

// Every import that compiles also works when the program runs.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { pathToFileURL } = require('node:url')
const { after, test } = require('node:test')
const ts = require('typescript')
const distLock = require('../..')

const ROOT = path.join(__dirname, '../..')
/** With a package.json that makes it CommonJS, as `nest new` and `tsc --init` do. */
const PROJECT = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-imports-'))
after(() => fs.rmSync(PROJECT, { recursive: true, force: true }))

fs.mkdirSync(path.join(PROJECT, 'node_modules'))
fs.symlinkSync(ROOT, path.join(PROJECT, 'node_modules/dist-lock'), 'junction')
fs.writeFileSync(path.join(PROJECT, 'package.json'), '{}')

/** Each import style creates a manager named `made` and binds `LockError`. */
const IMPORTS = {
  default: `import distLock, { LockError } from 'dist-lock'
    export const made = distLock('memory:')`,
  'default, with types': `import distLock, { LockError } from 'dist-lock'
    export const made: distLock.DistLock = distLock('memory:')`,
  named: `import { distLock, LockError, type DistLock } from 'dist-lock'
    export const made: DistLock = distLock('memory:')`,
  'default by name': `import { default as distLock, LockError } from 'dist-lock'
    export const made = new distLock('memory:')`,
  'all, default': `import * as all from 'dist-lock'
    const { LockError } = all
    export const made = all.default('memory:')`,
  'all, named': `import * as all from 'dist-lock'
    const { LockError } = all
    export const made = all.distLock('memory:')`,
  'all, called': `import * as distLock from 'dist-lock'
    const { LockError } = distLock
    export const made: distLock.DistLock = distLock('memory:')`,
  'import =': `import distLock = require('dist-lock')
    const { LockError } = distLock
    export const made: distLock.DistLock = distLock('memory:')`,
  'import()': `import type { DistLock } from 'dist-lock'
    import { LockError } from 'dist-lock'
    export const made: Promise<DistLock> = import('dist-lock').then((all) => all.default('memory:'))`,
}

/** The compiler options of each kind of project, and the import styles that it rejects. */
const PROJECTS = {
  'nest new, up to version 10': [
    { module: ts.ModuleKind.CommonJS, allowSyntheticDefaultImports: true },
  ],
  'nest new, since version 11': [
    { module: ts.ModuleKind.NodeNext, esModuleInterop: true, isolatedModules: true },
    ['all, called'],
  ],
  'CommonJS, without esModuleInterop': [
    { module: ts.ModuleKind.CommonJS },
    // Its types have to be imported by name.
    ['default, with types'],
  ],
  'CommonJS, with esModuleInterop': [
    { module: ts.ModuleKind.CommonJS, esModuleInterop: true },
    ['all, called'],
  ],
  'ES modules': [{ module: ts.ModuleKind.NodeNext }, ['all, called'], 'mts'],
}

/** Declaration files are parsed once for all projects, because parsing takes most of the time. */
const parsed = new Map()

/** Compiles a program for each import style. Returns the output files and the diagnostics. */
function compile(project, options, extension = 'ts') {
  const folder = path.join(PROJECT, project)
  fs.mkdirSync(folder)
  const files = Object.entries(IMPORTS).map(([name, text]) => {
    const file = path.join(folder, `${name}.${extension}`)
    fs.writeFileSync(file, `${text}\nexport const errors = LockError\n`)
    return file
  })
  const all = {
    ...{ target: ts.ScriptTarget.ES2022, strict: true, skipLibCheck: true, types: [] },
    ...options,
  }
  const host = ts.createCompilerHost(all)
  const { getSourceFile } = host
  host.getSourceFile = (name, how, ...rest) => {
    if (!name.endsWith('.d.ts')) return getSourceFile(name, how, ...rest)
    const key = `${name} ${how.impliedNodeFormat}`
    if (!parsed.has(key)) parsed.set(key, getSourceFile(name, how, ...rest))
    return parsed.get(key)
  }
  const program = ts.createProgram(files, all, host)
  program.emit()
  return files.map((file) => ({
    name: path.basename(file, `.${extension}`),
    compiled: file.replace(/ts$/, 'js'),
    diagnostics: ts
      .getPreEmitDiagnostics(program, program.getSourceFile(file))
      .map(({ messageText }) => ts.flattenDiagnosticMessageText(messageText, '\n')),
  }))
}

for (const [project, [options, rejected = [], extension]] of Object.entries(PROJECTS)) {
  test(`${project}: every import that compiles works`, async () => {
    const programs = compile(project, options, extension)

    const diagnostics = programs.filter((one) => one.diagnostics.length > 0)
    assert.deepEqual(
      diagnostics.map(({ name }) => name),
      rejected,
      diagnostics.map((one) => `${one.name}: ${one.diagnostics}`).join('\n'),
    )
    for (const { name, compiled } of programs) {
      if (rejected.includes(name)) continue
      const { made, errors } = await import(pathToFileURL(compiled))
      const lock = await (await made).acquire(project)
      assert.equal(await lock.release(), true, name)
      assert.equal(errors, distLock.LockError, name)
    }
  })
}
