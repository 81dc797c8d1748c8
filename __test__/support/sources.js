'use strict'

// Lists the project's files. Hidden entries, such as `.DS_Store` or an editor's lock file, are omitted.

const fs = require('node:fs')
const path = require('node:path')

/**
 * The files and folders directly in a folder.
 *
 * @param {string} folder
 */
function entriesOf(folder) {
  return fs.readdirSync(folder, { withFileTypes: true }).filter(({ name }) => !name.startsWith('.'))
}

/** @param {string} folder */
function namesIn(folder) {
  return entriesOf(folder).map(({ name }) => name)
}

/**
 * The paths of all files in a folder and its subfolders.
 *
 * @param {string} folder
 * @returns {string[]}
 */
function filesUnder(folder) {
  return entriesOf(folder).flatMap((entry) => {
    const file = path.join(folder, entry.name)
    return entry.isDirectory() ? filesUnder(file) : [file]
  })
}

module.exports = { entriesOf, filesUnder, namesIn }
