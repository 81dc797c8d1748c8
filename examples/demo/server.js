'use strict'

const { spawn } = require('node:child_process')
const { once } = require('node:events')
const fs = require('node:fs')
const net = require('node:net')
const os = require('node:os')
const path = require('node:path')
const { ANY_REDIS, findProgram, withCLocale } = require('../../scripts/programs.js')

/**
 * Starts a private server without persistence.
 *
 * @returns {Promise<{ program: string, url: string, stop(): Promise<void> } | undefined>}
 *   undefined if no such program is installed
 */
async function startServer() {
  const program = findProgram(ANY_REDIS)
  if (!program) return undefined

  const port = await freePort()
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'dist-lock-demo-'))
  const settings = { '--port': port, '--bind': '127.0.0.1', '--save': '', '--dir': directory }
  const server = spawn(program, Object.entries(settings).flat().map(String), {
    stdio: ['ignore', 'pipe', 'inherit'],
    env: withCLocale(),
    // Ctrl-C must not reach the server, which has to outlive its clients.
    detached: true,
    windowsHide: true,
  })

  const remove = () => {
    server.kill('SIGKILL')
    fs.rmSync(directory, { recursive: true, force: true })
  }
  process.once('exit', remove)

  await ready(server)
  return {
    program: path.basename(program),
    url: `redis://127.0.0.1:${port}`,
    async stop() {
      const gone = once(server, 'exit')
      remove()
      await gone
    },
  }
}

function ready(server) {
  return new Promise((resolve, reject) => {
    let log = ''
    server.stdout.on('data', (chunk) => {
      log += chunk
      if (/ready to accept connections/i.test(log)) resolve()
    })
    server.once('error', reject)
    server.once('exit', () => reject(new Error(`the server did not start:\n${log}`)))
  })
}

async function freePort() {
  const probe = net.createServer().listen(0, '127.0.0.1')
  await once(probe, 'listening')
  const { port } = probe.address()
  probe.close()
  await once(probe, 'close')
  return port
}

module.exports = { startServer }
