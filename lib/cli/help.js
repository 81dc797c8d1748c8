'use strict'

// The help texts that are not specific to one command.

const exitCodes = require('./exit-codes.js')

/** The options that all commands share; appended to each help text. */
const COMMON = `
Connection options, for every command:
  --url URL              redis://, rediss:// (TLS), redis+sentinel://, redis+cluster:// or unix:///path
                         (default: DIST_LOCK_URL, then REDIS_URL, then redis://localhost:6379);
                         for Redlock, repeat the option or separate the URLs with spaces
  --prefix TEXT          prefix of the lock keys (default: DIST_LOCK_PREFIX, then lock:)
  --cacert FILE                CA certificates to trust for TLS, instead of the default ones
  --cert FILE, --key FILE      client certificate and key for mutual TLS
  --connect-timeout DURATION   how long to wait for a connection (default 10s)

Other users can see command lines, so pass credentials in DIST_LOCK_USERNAME and DIST_LOCK_PASSWORD,
or as part of DIST_LOCK_URL. Passwords are never printed.

Put a name that starts with a dash after --: dist-lock show -- -x, dist-lock run -- -x -- COMMAND
`

/** The general help: the list of commands and the common options. */
function overview(commands) {
  const names = Object.keys(commands)
  const width = Math.max(...names.map((name) => name.length))
  const lines = names.map((name) => `  ${name.padEnd(width)}  ${commands[name].summary}`)
  return `Usage: dist-lock COMMAND [options]

Take, inspect and release Redis locks from a shell.

${lines.join('\n')}
  ${'help'.padEnd(width)}  show the options and examples of a command: dist-lock help run

Example:
  dist-lock run --wait 0 --min-hold 5m --max-hold 6h nightly-backup -- /usr/local/bin/backup
${COMMON}
Exit codes: 0 success, ${exitCodes.NO} nothing found or a check failed, ${exitCodes.USAGE} invalid arguments, ${exitCodes.REDIS} Redis is
unreachable or refused the request. See dist-lock help run for the codes of run.
`
}

/** The help of one command. */
function ofCommand(command) {
  return `${command.help}${COMMON}`
}

module.exports = { overview, ofCommand }
