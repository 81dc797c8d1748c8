// @ts-check
'use strict'

// The program that `watchdog.js` starts after `dist-lock run` has died. It reads a process tree from
// stdin, and sends it SIGTERM, and SIGKILL after the milliseconds in its argument.

const { readFileSync } = require('node:fs')
const { setTimeout: sleep } = require('node:timers/promises')
const { ProcessTree } = require('./process-tree.js')

/** Milliseconds between checks for surviving processes. */
const INTERVAL = 50
/** A process that is being forked can miss SIGKILL, and one of another user survives any number. */
const MAX_KILLS = 20

/**
 * @param {ProcessTree} tree
 * @param {number} killAfter
 */
async function stop(tree, killAfter) {
  tree.signal('SIGTERM')
  tree.signal('SIGCONT')
  const deadline = performance.now() + killAfter
  for (let kills = 0; !tree.isEmpty() && kills < MAX_KILLS;) {
    await sleep(INTERVAL)
    if (performance.now() >= deadline) kills += 1
    tree.signal(kills > 0 ? 'SIGKILL' : 0)
  }
}

stop(ProcessTree.fromJSON(JSON.parse(readFileSync(0, 'utf8'))), Number(process.argv[2]))
