'use strict'

const assert = require('node:assert/strict')
const { spawnSync } = require('node:child_process')
const fs = require('node:fs')
const path = require('node:path')
const { test } = require('node:test')
const { ALL_RELEASES, ROOT } = require('./versions.js')

const TSC = path.join(path.dirname(require.resolve('typescript-7/package.json')), 'bin/tsc')

/** Programs that each release compiled against its own declarations. They use the whole API. */
const PROGRAMS = ['api.mts', 'commonjs.cts', 'clients.mts']

for (const release of ALL_RELEASES) {
  test(`programs written for ${release.name} compile against the current declarations`, () => {
    const project = path.join(release.folder, '__test__/types/tsconfig.today.json')
    const paths = { 'dist-lock': [path.join(ROOT, 'index.d.ts')] }
    // Checking the clients' own declarations is not this test's job.
    const compilerOptions = { paths, skipLibCheck: true }
    const config = { extends: './tsconfig.json', compilerOptions, files: PROGRAMS }
    fs.writeFileSync(project, JSON.stringify(config))

    const { status, stdout } = spawnSync(process.execPath, [TSC, '-p', project])
    assert.equal(String(stdout), '')
    assert.equal(status, 0)
  })
}
