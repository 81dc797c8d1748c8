'use strict'

const fs = require('node:fs')
const path = require('node:path')

/** The paths of all files in a folder and its subfolders. */
function filesUnder(folder) {
  return fs.readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
    const file = path.join(folder, entry.name)
    return entry.isDirectory() ? filesUnder(file) : [file]
  })
}

module.exports = { filesUnder }
