'use strict'

// Imitates the module loader of Jest and Vitest, which give each test file its own V8 context.

const fs = require('node:fs')
const { createRequire } = require('node:module')
const vm = require('node:vm')

const ENTRY = require.resolve('../..')

/**
 * Creates the context of one test file. Each call of `load` evaluates the package's modules again, as after
 * `jest.resetModules()`.
 *
 * @param {object} [globals]   replaces globals, such as `process`
 * @returns {{ context: object, load(mocks?: Record<string, unknown>): any }}   `mocks` are modules by name
 */
function createTestContext(globals) {
  const defaults = { ...globalThis, AbortController, Buffer, URL, process }
  const context = vm.createContext({ ...defaults, ...globals })

  function load(mocks = {}) {
    const modules = new Map()
    const evaluate = (file) => {
      if (!file.endsWith('.js')) return require(file)
      if (!modules.has(file)) {
        const module = { exports: {}, id: file }
        modules.set(file, module)
        const { resolve } = createRequire(file)
        const source = fs.readFileSync(file, 'utf8')
        const run = vm.compileFunction(source, ['module', 'require'], { parsingContext: context })
        run(module, (name) => mocks[name] ?? evaluate(resolve(name)))
      }
      return modules.get(file).exports
    }
    return evaluate(ENTRY)
  }

  return { context, load }
}

module.exports = { createTestContext }
