'use strict'

// Removes the user's settings from the environment, so that child processes do not inherit them.
// `node --test` sets FORCE_COLOR on a terminal.

const SETTINGS = /^(DIST_LOCK_.*|REDIS_URL|FORCE_COLOR|NO_COLOR|NODE_ENV)$/

for (const name of Object.keys(process.env)) {
  if (SETTINGS.test(name)) delete process.env[name]
}
