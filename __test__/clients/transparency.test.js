'use strict'

// A client does what it would do if no source had been made of it, also when instrumentation or tests replace its
// methods, for a while or for good.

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
  test(`${kind.name}: a method that was replaced in its class while the source was made is itself again`, async (t) => {
    const client = await open(kind, t)
    const [type, name] = sender(client)

    const replaced = mock.method(type, name, () => Promise.resolve('replaced'))
    toSource(client)
    replaced.mock.restore()
    const earlier = replaced.mock.callCount()
    const answer = kind.command(client, 'ECHO', 'sent')

    // Before the answer, which would not come.
    assert.equal(replaced.mock.callCount(), earlier)
    assert.equal(String(await answer), 'sent')
  })

  test(`${kind.name}: a method that is replaced in its class later is called`, async (t) => {
    const client = await open(kind, t)
    const [type, name] = sender(client)
    toSource(client)

    const spy = mock.method(type, name)
    t.after(() => spy.mock.restore())
    await kind.command(client, 'ECHO', 'sent')

    assert.equal(spy.mock.callCount(), 1)
  })

  test(`${kind.name}: a spy in the client itself still tells of its calls`, async (t) => {
    const client = await open(kind, t)
    const [, name] = sender(client)
    mock.method(client, name)
    toSource(client)
    const earlier = client[name].mock.callCount()

    await kind.command(client, 'ECHO', 'sent')

    assert.equal(client[name].mock.callCount(), earlier + 1)
  })
}

for (const kind of clientKinds) {
  test(`${kind.name}: refuses arguments that nobody can read in its own words`, async (t) => {
    const [watched, alone] = await Promise.all([open(kind, t), open(kind, t)])
    toSource(watched)
    const [, name] = sender(alone)
    const mistake = (client) => {
      try {
        const answer = client[name](...(name === 'send_command' ? ['select', '3'] : [null]))
        answer?.catch?.(() => {})
        return 'no error'
      } catch ({ message }) {
        return message
      }
    }

    assert.equal(mistake(watched), mistake(alone))
  })
}

test('ioredis-5: a method that a subclass makes for each client still belongs to that client', async (t) => {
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
  test(`${kind.name}: gives a callback no more arguments than it would`, async (t) => {
    const [watched, alone] = await Promise.all([open(kind, t), open(kind, t)])
    toSource(watched)
    const outcome = (client) => {
      return new Promise((resolve) => client.auth('wrong', (...all) => resolve(all.length)))
    }

    assert.equal(await outcome(watched), await outcome(alone))
  })
}

/** The method that all commands pass, and the prototype that has it. */
function sender(client) {
  const name = ['internal_send_command', 'sendCommand', 'send_command'].find((one) => client[one])
  let type = client
  while (!Object.hasOwn(type, name) || type === client) type = Object.getPrototypeOf(type)
  return [type, name]
}

for (const kind of clientKinds.filter(({ name }) => /^redis-[56]/.test(name))) {
  test(`${kind.name}: its promises settle in the same order`, async (t) => {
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
      // All answers arrive together.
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
