'use strict'

const SENTINEL =
  'a Sentinel client of redis does not expose its options: pass the settings ' +
  '{ sentinels: [{ host, port }], name, username, password, sentinelUsername, sentinelPassword }'

/** Recognised only to say why they cannot be used. */
module.exports = [
  // Of redis 5 and 6; the client of ioredis is an ordinary one with other options.
  row(['getSentinelNode'], SENTINEL),
  // Of redis 5 and 6.
  row(['idleClients', 'totalClients'], 'got a pool: pass a client, URL or settings instead'),
  // Of redis 6.4. To follow it from one database to the next would leave the locks behind.
  row(['_mgr'], 'got a multi-database client: locks need one primary, pass its URL'),
  // Of ioredis and iovalkey.
  row(['_queue', 'redis'], 'got a pipeline: pass the client it was made with'),
]

function row(properties, refusal) {
  return { is: (client) => properties.every((name) => name in client), refuse: () => refusal }
}
