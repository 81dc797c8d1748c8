'use strict'

// DNS lookups whose queries for IPv6 addresses fail or hang. A preloaded `getaddrinfo` replaces the name server.

const assert = require('node:assert/strict')
const { describe, test } = require('node:test')
const { runChild } = require('../support/child.js')
const { startCluster } = require('../support/cluster.js')
const { freePort, startRedis } = require('../support/redis.js')
const { startSentinels } = require('../support/sentinels.js')
const { buildSharedLibrary } = require('../support/shared-library.js')

const HOUR = 3_600_000

/**
 * Each name ends in `.test`, and its first word selects what a lookup does. A lookup that succeeds returns 127.0.0.1.
 *
 * - `fails`, `hangs`: unless it is for IPv4 alone.
 * - `silent`: always hangs.
 * - `only4`, `only6`: aborts the process unless it is for that family alone.
 * - `late`: a lookup for both families finishes only after one for IPv4 has failed.
 */
const RESOLVER = `
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static atomic_int has_failed;

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
  __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
  if (!name || !strstr(name, ".test")) return real(name, service, hints, found);
  #define IS(word) (strncmp(name, word, strlen(word)) == 0)
  int is_ipv4 = hints->ai_family == AF_INET;
  if (IS("only4") && !is_ipv4 || IS("only6") && hints->ai_family != AF_INET6) abort();
  if (IS("fails") && !is_ipv4) return EAI_AGAIN;
  while (IS("silent") || IS("hangs") && !is_ipv4) pause();
  if (IS("late") && is_ipv4) return has_failed = 1, EAI_NONAME;
  while (IS("late") && !has_failed) usleep(1000);
  struct addrinfo ipv4 = { .ai_family = AF_INET, .ai_socktype = SOCK_STREAM };
  return real("127.0.0.1", service, &ipv4, found);
}`

/** Each deployment starts its servers, and returns a function that names them `host` in a source. */
const DEPLOYMENTS = {
  async 'one server'(t) {
    const { port } = await startRedis(t)
    return (host, family) => ({ host, port, family })
  },
  async Sentinel(t) {
    const { url } = await startSentinels(t, { sentinels: 1, replicas: 0 })
    return (host, family) => `${url.replace('127.0.0.1', host)}&family=${family}`
  },
  async Cluster(t) {
    const { source } = await startCluster(t)
    return (host, family) => ({
      cluster: source.cluster.map(({ port }) => ({ host, port })),
      family,
    })
  },
  async Redlock(t) {
    const servers = await Promise.all([t, t, t].map((t) => startRedis(t)))
    return (host, family) => servers.map(({ port }) => ({ host, port, family }))
  },
}

/** Makes one call for each of `calls`, and reports its result: `held`, or the error's code and message. */
async function acquireEach({ distLock, send, calls }) {
  const acquire = ([source, options, callOptions], at) =>
    distLock(source, options)
      .acquire(`lock ${at}`, { ...callOptions })
      .then(
        ({ state }) => state,
        ({ code, message }) => `${code}: ${message}`,
      )
  send(...(await Promise.all(calls.map(acquire))))
}

const skip = process.platform !== 'linux' && 'needs LD_PRELOAD'

/** Runs the calls that `plan` returns for a deployment's sources, and passes their results to `check`. */
async function run(t, start, plan, check) {
  const library = buildSharedLibrary(t, 'resolver.so', RESOLVER)
  if (!library) return t.skip('there is no C compiler')
  const node = ['env', `LD_PRELOAD=${library}`, process.execPath, '--eval']
  const calls = plan(await start(t))

  const { messages, errors } = await runChild(t, { calls }, acquireEach, [], node)

  assert.equal(messages[0]?.length, calls.length, errors)
  messages[0].forEach(check)
}

for (const [deployment, start] of Object.entries(DEPLOYMENTS)) {
  describe(deployment, { skip, concurrency: true }, () => {
    test('connects with a `family`, and without one if the lookup of either fails or is slow', (t) => {
      const hosts = {
        'only4.test': 4,
        'only6.test': 6,
        'fails.test': 0,
        'hangs.test': 0,
        'late.test': 0,
      }
      const patient = { connectTimeout: HOUR, nodeTimeout: HOUR }
      return run(
        t,
        start,
        (source) => Object.entries(hosts).map(([host, family]) => [source(host, family), patient]),
        (result, at) => assert.equal(result, 'held', Object.keys(hosts)[at]),
      )
    })

    test('names a lookup that has not finished by the `connectTimeout` or the `timeout`', (t) =>
      run(
        t,
        start,
        (source) => [
          [source('silent.test', 0), { connectTimeout: 3000 }],
          [
            source('silent-too.test', 0),
            { connectTimeout: HOUR, nodeTimeout: HOUR },
            { timeout: 2000 },
          ],
        ],
        (result) => assert.match(result, /^ERR_LOCK_UNREACHABLE: .*silent[^ ]*: the DNS lookup/),
      ))
  })
}

test('a pending lookup of one server does not hide why the others fail', { skip }, (t) => {
  const plan = (port) => {
    const all = ['silent.test', '127.0.0.1', '127.0.0.2'].map((host) => ({ host, port }))
    const sources = [all, { cluster: all }, { sentinels: all, name: 'mymaster' }]
    return sources.map((source) => [
      source,
      { connectTimeout: HOUR, nodeTimeout: HOUR },
      { timeout: 2000 },
    ])
  }
  return run(
    t,
    () => freePort(),
    plan,
    (result) => {
      assert.match(result, /^ERR_LOCK_UNREACHABLE/)
      assert.doesNotMatch(result, /DNS/)
    },
  )
})
