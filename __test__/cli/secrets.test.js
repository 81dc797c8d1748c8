'use strict'

// `dist-lock` never prints a password, wherever it appears in the arguments or the environment.

const assert = require('node:assert/strict')
const { test } = require('node:test')
const { commands } = require('../../lib/cli/main.js')
const { Random } = require('../faults/random.js')
const { cliInProcess } = require('../support/cli.js')
const { freePort, startRedis } = require('../support/redis.js')

const ROUNDS = 500

/**
 * Every fragment of a test password contains this, because URLs and shells split at special
 * characters.
 */
const PART = 'hunter2'

/**
 * A password with special characters that were not percent-encoded, or that shells and files add.
 */
function password(random) {
  const between = random.oneOf([...'@:/?#%& =,;"\'\\[]|\n', '://', '%zz', '--'])
  return random.oneOf([PART, `${PART}${between}${PART}`, `${between}${PART}`, `${PART}${between}`])
}

/** A password, alone or inside a valid or invalid URL. */
function misplaced(random, port) {
  const secret = password(random)
  return random.oneOf([
    secret,
    `redis://:${secret}@127.0.0.1:${port}`,
    `redis://${secret}@127.0.0.1:${port}/0`,
    `rediss://ada:${encodeURIComponent(secret)}@127.0.0.1:${port}`,
    `redis://ada:${secret}@[127.0.0.1]:${port}`,
    `127.0.0.1:${port},password=${secret}`,
    `redis+sentinel://127.0.0.1:${port}?name=a&sentinelPassword=${secret}`,
    `redis+cluster://:${secret}@127.0.0.1:${port},127.0.0.1:${port}`,
    `unix:///no/such/redis.sock?password=${secret}`,
    `http://ada:${secret}@127.0.0.1`,
  ])
}

test('a misplaced password never appears in an error', async () => {
  const random = new Random(1)
  const port = await freePort()
  const variables = ['URL', 'PREFIX', 'USERNAME', 'PASSWORD'].map((name) => `DIST_LOCK_${name}`)
  for (let round = 0; round < ROUNDS; round++) {
    const name = random.oneOf(Object.keys(commands))
    const options = Object.keys(commands[name].options).filter((name) => name !== 'connect-timeout')
    const secret = misplaced(random, port)
    const place = random.oneOf(['option', 'inline', 'unknown', 'name', 'command', 'variable'])
    const option = `--${random.oneOf(options)}`
    const words = {
      option: [name, option, secret],
      inline: [name, `${option}=${secret}`],
      unknown: [name, random.oneOf([`--${secret}`, `-${secret}`, `-p${secret}`])],
      name: [name, secret, 'b'],
      command: [secret, name],
      variable: [name],
    }[place]
    const env = place === 'variable' ? { [random.oneOf([...variables, 'REDIS_URL'])]: secret } : {}
    const isNowhere =
      !words.some((word) => word.startsWith('--url')) && !/_URL/.test(Object.keys(env))
    const args = [
      ...words,
      ...(isNowhere ? [`--url=redis://127.0.0.1:${port}`] : []),
      ...['--connect-timeout=1ms', ...random.oneOf([[], ['--json']]), 'a', '--', 'true'],
    ]

    const { code, stdout, stderr } = await cliInProcess(args, env)

    const seen = JSON.stringify({ args, env, code, stdout, stderr })
    assert.ok(!(stdout + stderr).toLowerCase().includes(PART), seen)
    assert.ok(code !== 0 && code !== 70, seen)
  }
})

test('no command prints the password in use, whether it is correct or not', async (t) => {
  const { port } = await startRedis(t, { password: PART })
  const given = [
    [{ DIST_LOCK_PASSWORD: PART }, `redis://127.0.0.1:${port}`],
    [{}, `redis://:${PART}@127.0.0.1:${port}`],
    [{ DIST_LOCK_PASSWORD: `${PART}${PART}` }, `redis://127.0.0.1:${port}`],
  ]
  const all = [
    ['run', '--verbose', 'a', '--', 'sh', '-c', `exit 3 # ${PART}`],
    ['run', '--json', 'a', '--', 'true', PART],
    ['run', 'a', '--', `PASSWORD=${PART}`, 'backup'],
    ['release', 'a'],
    ['show', '--json', 'a'],
    ['ls'],
    ['watch', '--count', '1'],
    ['doctor', '--samples', '1'],
    ['doctor', '--samples', '1', '--json'],
    ['run', '--help'],
  ]
  for (const [env, url] of given) {
    for (const [name, ...args] of all) {
      const { stdout, stderr } = await cliInProcess([name, '--url', url, ...args], env)

      assert.ok(!(stdout + stderr).includes(PART), `${name}: ${stdout}${stderr}`)
    }
  }
})
