'use strict'

// Creating a source does not change a client's behaviour, even if instrumentation or tests replace its
// methods temporarily or permanently.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { test, mock } = require('node:test')
const { toSource } = require('../../lib/config/source.js')
const { clientKinds } = require('../support/clients.js')
const { sharedRedis } = require('../support/redis.js')

const redis = sharedRedis()

async function open(kind, t) {
  const client = kind.open(t, { host: '127.0.0.1', port: redis.port })
  await kind.ready(client)
  return client
}

for (const kind of clientKinds) {
  test(`${kind.name}: a prototype method that was mocked when the source was created can be restored`, async (t) => {
    const client = await open(kind, t)
    const [type, name] = findSendMethod(client)

    const replaced = mock.method(type, name, () => Promise.resolve('replaced'))
    toSource(client)
    replaced.mock.restore()
    const earlier = replaced.mock.callCount()
    const reply = kind.command(client, 'ECHO', 'sent')

    // Assert before awaiting, because the mock would never reply.
    assert.equal(replaced.mock.callCount(), earlier)
    assert.equal(String(await reply), 'sent')
  })

  test(`${kind.name}: a prototype method that is replaced later is called`, async (t) => {
    const client = await open(kind, t)
    const [type, name] = findSendMethod(client)
    toSource(client)

    const spy = mock.method(type, name)
    t.after(() => spy.mock.restore())
    await kind.command(client, 'ECHO', 'sent')

    assert.equal(spy.mock.callCount(), 1)
  })

  test(`${kind.name}: a spy on the client instance still records calls`, async (t) => {
    const client = await open(kind, t)
    const [, name] = findSendMethod(client)
    mock.method(client, name)
    toSource(client)
    const earlier = client[name].mock.callCount()

    await kind.command(client, 'ECHO', 'sent')

    assert.equal(client[name].mock.callCount(), earlier + 1)
  })
}

for (const kind of clientKinds) {
  test(`${kind.name}: invalid arguments raise the client's own error`, async (t) => {
    const [watched, untouched] = await Promise.all([open(kind, t), open(kind, t)])
    toSource(watched)
    const [, name] = findSendMethod(untouched)
    const errorMessage = (client) => {
      try {
        const reply = client[name](...(name === 'send_command' ? ['select', '3'] : [null]))
        reply?.catch?.(() => {})
        return 'no error'
      } catch ({ message }) {
        return message
      }
    }

    assert.equal(errorMessage(watched), errorMessage(untouched))
  })
}

test('ioredis-5: a method that a subclass creates per instance stays bound to that instance', async (t) => {
  class Counting extends require('ioredis-5') {
    count = 0

    get sendCommand() {
      return (...all) => {
        this.count++
        return super.sendCommand(...all)
      }
    }
  }
  const client = new Counting(redis.port, '127.0.0.1')
  t.after(() => client.disconnect())
  await once(client, 'ready')
  toSource(client)
  const earlier = client.count

  await client.echo('sent')

  assert.equal(client.count, earlier + 1)
})

for (const kind of clientKinds.filter(({ name }) => /^redis-[0-3]/.test(name))) {
  test(`${kind.name}: callbacks receive no extra arguments`, async (t) => {
    const [watched, untouched] = await Promise.all([open(kind, t), open(kind, t)])
    toSource(watched)
    const outcome = (client) => {
      return new Promise((resolve) => client.auth('wrong', (...all) => resolve(all.length)))
    }

    assert.equal(await outcome(watched), await outcome(untouched))
  })
}

/** Returns the prototype and the name of the method through which all commands are sent. */
function findSendMethod(client) {
  const name = ['internal_send_command', 'sendCommand', 'send_command'].find((one) => client[one])
  let type = client
  while (!Object.hasOwn(type, name) || type === client) type = Object.getPrototypeOf(type)
  return [type, name]
}

for (const kind of clientKinds.filter(({ name }) => /^redis-[56]/.test(name))) {
  test(`${kind.name}: promises settle in the same order as without a source`, async (t) => {
    const client = await open(kind, t)
    const calls = {
      auth: () => client.auth({ password: 'there is none' }),
      select: () => client.select(5),
      get: () => client.get('a'),
      'exec with select': () => client.multi().select(6).exec(),
      exec: () => client.multi().ping().exec(),
    }
    const order = async () => {
      const settled = []
      const note = (name) => () => settled.push(name)
      // All replies arrive together.
      await Promise.all(
        Object.entries(calls).map(([name, call]) => call().then(note(name), note(name))),
      )
      return settled
    }
    const before = await order()

    toSource(client)

    assert.deepEqual(await order(), before)
  })
}
