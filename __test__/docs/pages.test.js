'use strict'

const assert = require('node:assert/strict')
const fs = require('node:fs')
const path = require('node:path')
const { describe, test } = require('node:test')
const { compileFunction } = require('node:vm')
const distLock = require('../..')
const { version } = require('../../package.json')
const { anchors } = require('../../scripts/anchor.js')
const { apiPage } = require('../../scripts/api.js')
const { ROOT, read, testExamples } = require('../support/pages.js')
const { filesUnder, namesIn } = require('../support/sources.js')

const PAGES = [...namesIn(ROOT), ...namesIn(path.join(ROOT, 'docs')).map((name) => `docs/${name}`)]
  .filter((name) => name.endsWith('.md'))
  .sort()

// docs/readme.test.js runs the README's examples, and installed/types.test.js compiles those of the API page.
for (const page of PAGES) {
  const isGuide = page.startsWith('docs/') && page !== 'docs/api.md'
  if (isGuide && read(page).includes('```js')) testExamples(page)
}

test('docs/api.md matches the declarations', async () => {
  const isCurrent = read('docs/api.md') === (await apiPage())
  assert.ok(isCurrent, 'the declarations have changed: run `npm run docs`')
})

describe('every link points to an existing file and heading', () => {
  for (const page of PAGES) {
    test(page, () =>
      assert.deepEqual(
        links(page).filter((link) => !targetExists(page, link)),
        [],
      ),
    )
  }
})

test('no example mixes `require` with `import` or top-level `await`, which no module system runs', () => {
  const mixed = PAGES.flatMap((page) =>
    [...read(page).matchAll(/```js[^\n]*\n(.*?)```/gs)]
      .filter(([, code]) => usesRequire(code) && !isCommonJs(code))
      .map(([, code]) => `${page}: ${code.trim().split('\n')[0]}`),
  )

  assert.deepEqual(mixed, [])
})

test('installation commands mean the same in bash, zsh and PowerShell', () => {
  const blocks = ['README.md', 'docs/installation.md'].flatMap((page) =>
    read(page).match(/(?<=```sh\n).*?(?=\n```)/gs),
  )

  for (const block of blocks) assert.match(block, /^[\w ".:/+@\n-]+$/)
})

test('the tarballs in the manual have the current version', () => {
  for (const name of read('docs/installation.md').match(/\S+\.tgz/g)) {
    assert.ok(name.endsWith(`-${version}.tgz`), name)
  }
})

test('docs/api.md has a section for every member of a manager', () => {
  const page = read('docs/api.md')

  for (const name of Object.keys(distLock('memory:'))) {
    assert.match(page, new RegExp(`^## locks\\.${name}(\\(\\))?$`, 'm'))
  }
})

test('docs/errors.md lists every error code and every warning code', () => {
  const errors = read('types/errors.d.ts').match(/ERR_LOCK_[A-Z_]+/g)
  const warnings = ['lib', 'src']
    .flatMap((folder) => filesUnder(path.join(ROOT, folder)))
    .map((file) => path.relative(ROOT, file))
    .filter((file) => !file.startsWith(path.join('lib', 'cli')))
    .flatMap((file) => read(file).match(/(?<=['"])DIST_LOCK_[A-Z_]+(?=['"])/g) ?? [])
    // An environment variable.
    .filter((name) => name !== 'DIST_LOCK_BUSY_POLL')
  const documented = read('docs/errors.md').match(/(?<=^\| `)(ERR|DIST)_LOCK_[A-Z_]+/gm)

  assert.ok(warnings.length > 0)
  assert.deepEqual(
    [...errors, ...warnings].filter((code) => !documented.includes(code)),
    [],
  )
})

function usesRequire(code) {
  return /\brequire[(.]/.test(code.replaceAll(/(^| )\/\/ .*/gm, ''))
}

function isCommonJs(code) {
  try {
    return Boolean(compileFunction(code))
  } catch {
    return false
  }
}

/** The targets of a page's links within the repository. */
function links(page) {
  const text = read(page).replaceAll(/```.*?```|`[^`\n]*`/gs, '``')
  const targets = [...text.matchAll(/\]\(([^)\s]+)\)/g)].map(([, target]) => target)
  return targets.filter((target) => !/^https?:/.test(target))
}

function targetExists(page, link) {
  const [file, heading] = link.split('#')
  const target = file ? path.join(path.dirname(page), file) : page
  if (!fs.existsSync(path.join(ROOT, target))) return false
  return heading === undefined || anchorsOf(target).includes(heading)
}

function anchorsOf(page) {
  const text = read(page).replaceAll(/```.*?```/gs, '')
  return anchors(
    [...text.matchAll(/^#+ (.+)$/gm)].map(([, heading]) => heading.replaceAll('\\', '')),
  )
}
