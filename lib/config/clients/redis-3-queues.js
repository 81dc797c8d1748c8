// @ts-check
'use strict'

// The command queues of `redis` 0.8 to 3.1, for `backlog.js`.

const { wrapMethod } = require('./intercept.js')
const { commandAt, toArray } = require('./pending.js')

/** @type {import('./backlog.js').Queues} */
const queues = {
  connections(client, state) {
    if (willNotReply(client, state)) return []
    const socket = client.ready ? client.stream : undefined
    return [{ queues: [client.command_queue, client.offline_queue], socket }]
  },
  commandOf: (command) => command,
  nameOf: ({ command }) => command,

  // Giving a command a callback would keep the client from reporting its error.
  observeClient(client, backlog) {
    for (const name of ['return_reply', 'return_error']) {
      wrapMethod(client, name, function (method, args) {
        const oldest = commandAt(client.command_queue, 0)
        try {
          return method.apply(this, args)
        } finally {
          // A Pub/Sub message is not the reply to a command.
          if (commandAt(client.command_queue, 0) !== oldest) backlog.settle(oldest)
        }
      })
    }

    // Old versions create a new object for each offline command that they send.
    wrapMethod(client, 'send_offline_queue', function (method, args) {
      const unsent = toArray(client.offline_queue)
      const start = client.command_queue.length
      const result = method.apply(this, args)
      const sent = toArray(client.command_queue).slice(start)
      sent.forEach((copy, index) => backlog.replace(unsent[index], copy))
      return result
    })
  },
}

/**
 * After end(), commands stay queued, although 0.8 and 0.10 may still connect.
 *
 * @param {any} client
 * @param {{ hasEnded: boolean }} state
 */
function willNotReply({ connected, retry_timer: retries, stream }, { hasEnded }) {
  return hasEnded || (!connected && !retries && stream.destroyed)
}

module.exports = { queues }
