'use strict'

// `npm version` runs this once it has changed package.json: the addon gets its version from Cargo.toml, and
// the manual names the tarballs.

const fs = require('node:fs')
const path = require('node:path')
const { version } = require('../package.json')

const CRATE = /(?<=name = "dist-lock"\nversion = ").+(?=")/
const PLACES = {
  'Cargo.toml': CRATE,
  'Cargo.lock': CRATE,
  'docs/installation.md': /(?<=-)\d+\.\d+\.\S+(?=\.tgz)/g,
}

for (const [name, pattern] of Object.entries(PLACES)) {
  const file = path.join(__dirname, '..', name)
  fs.writeFileSync(file, fs.readFileSync(file, 'utf8').replace(pattern, version))
}
