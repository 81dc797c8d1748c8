'use strict'

// OpenTelemetry spans and metrics for locks. Copy `instrument` into your application. The rest of this file
// takes some locks and prints what was recorded.
//
// Run `npm install` in the repository first. Uses the Redis at REDIS_URL, which may be `memory:`.

const channels = require('node:diagnostics_channel')
const { SpanStatusCode, context } = require('@opentelemetry/api')
const { MeterProvider, MetricReader } = require('@opentelemetry/sdk-metrics')
const { BasicTracerProvider } = require('@opentelemetry/sdk-trace-base')
const { InMemorySpanExporter, SimpleSpanProcessor } = require('@opentelemetry/sdk-trace-base')
const distLock = require('../index.js') // in your project: require('dist-lock')

/**
 * Records a span for every wait and every hold, and metrics for `locks`.
 *
 * @param {import('@opentelemetry/api').Tracer} tracer
 * @param {import('@opentelemetry/api').Meter} meter
 */
function instrument(tracer, meter, locks) {
  const attributes = ({ resource, owner }) => ({ 'lock.resource': resource, 'lock.owner': owner })

  const fail = (span, type, message) =>
    span?.setAttribute('error.type', type).setStatus({ code: SpanStatusCode.ERROR, message })
  // The `code` of a DOMException is a number, and an abort reason can be any value.
  const typeOf = (error) =>
    typeof error?.code === 'string' ? error.code : (error?.name ?? '_OTHER')

  /** Wait spans, keyed by the context object that all events of a call share. */
  const waits = new WeakMap()
  /** Hold spans, keyed by lock key and fencing token, because messages omit the lock's id. */
  const holds = new Map()
  const nameOf = ({ key, fencingToken }) => `${key} ${fencingToken}`

  channels.tracingChannel('dist-lock:acquire').subscribe({
    start(call) {
      const parent = context.active()
      const span = tracer.startSpan('lock.acquire', { attributes: attributes(call) }, parent)
      waits.set(call, { span, parent })
    },
    error(call) {
      const wait = waits.get(call)
      wait?.span.recordException(call.error)
      fail(wait?.span, typeOf(call.error))
    },
    asyncEnd(call) {
      // The call may have started before this subscription.
      const { span, parent } = waits.get(call) ?? {}
      const outcome = call.error ? 'failed' : call.result ? 'granted' : 'taken'
      span?.setAttribute('lock.outcome', outcome).end()
      // A multi-lock has one grant per name.
      for (const grant of [call.result || []].flat()) {
        const hold = tracer.startSpan('lock.hold', { attributes: attributes(grant) }, parent)
        holds.set(nameOf(grant), hold)
      }
    },
  })

  const end = (message, outcome) => {
    const span = holds.get(nameOf(message))
    holds.delete(nameOf(message))
    if (outcome === 'lost') fail(span, 'ERR_LOCK_LOST', message.reason)
    if (outcome === 'failed') fail(span, typeOf(message.error))
    span?.setAttribute('lock.outcome', outcome).end()
  }
  // The default buckets are meant for milliseconds.
  const explicitBucketBoundaries = [0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 10, 60, 300]
  const inSeconds = { unit: 's', advice: { explicitBucketBoundaries } }
  const waited = meter.createHistogram('lock.wait', inSeconds)
  const held = meter.createHistogram('lock.hold', inSeconds)
  const lost = meter.createCounter('lock.lost')
  channels.subscribe('dist-lock:grant', (grant) => waited.record(grant.waited / 1000))
  channels.subscribe('dist-lock:release', (release) => {
    if (release.held !== undefined) held.record(release.held / 1000)
    end(release, release.outcome)
  })
  channels.subscribe('dist-lock:extend', (extension) => {
    // A TTL below 3 ms releases the lock, without a release message.
    if (extension.outcome === 'released') end(extension, 'released')
  })
  channels.subscribe('dist-lock:lost', (loss) => {
    lost.add(1)
    end(loss, 'lost')
  })
  for (const name of ['waiting', 'held']) {
    const gauge = meter.createObservableGauge(`lock.${name}`)
    gauge.addCallback((result) => result.observe(locks.stats()[name]))
  }
}

/** Collects metrics on demand. A real program would export them. */
class Reader extends MetricReader {
  async onForceFlush() {}
  async onShutdown() {}
}

async function main() {
  const spans = new InMemorySpanExporter()
  const spanProcessors = [new SimpleSpanProcessor(spans)]
  const reader = new Reader()
  const tracer = new BasicTracerProvider({ spanProcessors }).getTracer('dist-lock')
  const meter = new MeterProvider({ readers: [reader] }).getMeter('dist-lock')
  const locks = distLock(process.env.REDIS_URL || 'redis://localhost:6379')
  instrument(tracer, meter, locks)

  const first = await locks.acquire(['report', 'invoice'], 'ada')
  const waiting = locks.acquire('report', 'bob')
  await locks.request('report', { owner: 'eve', ifAvailable: true }, () => {})
  await new Promise((resolve) => setTimeout(resolve, 50))
  await first.release()
  const second = await waiting
  await second.extend(10)
  await new Promise((resolve) => setTimeout(resolve, 200)) // outlives the TTL, so the lock is lost

  const third = await locks.acquire('backup', 'joe')
  const signal = AbortSignal.timeout(10)
  await locks.acquire('backup', { owner: 'kim', signal }).catch(() => {})
  await third.extend(1)

  for (const { name, attributes, duration } of spans.getFinishedSpans()) {
    const { 'lock.owner': owner, 'lock.outcome': outcome, 'error.type': type = '' } = attributes
    const seconds = (duration[0] + duration[1] / 1e9).toFixed(3)
    console.log(`${name.padEnd(12)} ${owner} ${outcome.padEnd(8)} ${seconds} s ${type}`.trimEnd())
  }
  console.log()
  const { resourceMetrics } = await reader.collect()
  for (const { descriptor, dataPoints } of resourceMetrics.scopeMetrics[0].metrics) {
    const value = dataPoints[0]?.value
    const text = value?.count
      ? `${value.count} totalling ${value.sum.toFixed(3)} ${descriptor.unit}`
      : value
    console.log(descriptor.name.padEnd(12), text)
  }
  await locks.close()
}

main()
