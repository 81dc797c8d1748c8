'use strict'

const { execFile, execFileSync, spawn } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { promisify } = require('node:util')
const { withCLocale } = require('../../scripts/programs.js')
const { freePort } = require('../support/redis.js')
const { startWatchdog } = require('../support/watchdog.js')

/**
 * Starts a private PostgreSQL on 127.0.0.1, from the programs in POSTGRES_BIN. Only the user `test` needs no password.
 *
 * @returns {Promise<{ url: string, close(): Promise<void> }>}
 */
async function startPostgres() {
  const bin = process.env.POSTGRES_BIN
  if (!bin) throw new Error('POSTGRES_BIN is not set: run "npm run test:servers -- postgres"')

  // PostgreSQL refuses to run as root, and other users may not be able to enter root's TMPDIR.
  const isRoot = process.getuid() === 0
  const dir = fs.mkdtempSync(path.join(isRoot ? '/tmp' : os.tmpdir(), 'dist-lock-postgres-'))
  const user = isRoot && { uid: idOfNobody('-u'), gid: idOfNobody('-g') }
  const options = { cwd: dir, env: withCLocale(), ...user }
  if (isRoot) fs.chownSync(dir, options.uid, options.gid)

  const init = ['--pgdata', dir, '--username=test', '--auth=trust', '--no-locale', '--no-sync']
  await promisify(execFile)(path.join(bin, 'initdb'), init, options)
  const rules = ['host all test 127.0.0.1/32 trust', 'host all all 127.0.0.1/32 scram-sha-256']
  fs.writeFileSync(path.join(dir, 'pg_hba.conf'), rules.join('\n'))
  const port = await freePort()
  // A client that leaves its login unfinished must not be rescued by the server.
  fs.appendFileSync(path.join(dir, 'postgresql.conf'), 'authentication_timeout = 600')
  const args = ['-D', dir, '-h', '127.0.0.1', '-p', String(port), '-k', '', '-F']
  const child = spawn(path.join(bin, 'postgres'), args, options)
  startWatchdog(child, dir)
  const exited = once(child, 'close')

  let log = ''
  await new Promise((resolve, reject) => {
    child.stderr.on('data', (chunk) => {
      log += chunk
      if (log.includes('ready to accept connections')) resolve()
    })
    exited.then(() => reject(new Error(`postgres did not start:\n${log}`)), reject)
  })
  return {
    url: `postgres://test@127.0.0.1:${port}/postgres`,
    async close() {
      child.kill('SIGQUIT')
      await exited
      fs.rmSync(dir, { recursive: true, force: true })
    },
  }
}

function idOfNobody(flag) {
  return Number(execFileSync('id', [flag, 'nobody']))
}

module.exports = { startPostgres }
