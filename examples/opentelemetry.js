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
      wait?.span.setStatus({ code: SpanStatusCode.ERROR })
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
    if (outcome === 'lost') span?.setStatus({ code: SpanStatusCode.ERROR, message: message.reason })
    span?.setAttribute('lock.outcome', outcome).end()
  }
  const waited = meter.createHistogram('lock.wait', { unit: 'ms' })
  const held = meter.createHistogram('lock.hold', { unit: 'ms' })
  const lost = meter.createCounter('lock.lost')
  channels.subscribe('dist-lock:grant', (grant) => waited.record(grant.waited))
  channels.subscribe('dist-lock:release', (release) => {
    if (release.held !== undefined) held.record(release.held)
    end(release, release.outcome)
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

  for (const { name, attributes, duration } of spans.getFinishedSpans()) {
    const { 'lock.owner': owner, 'lock.outcome': outcome } = attributes
    const milliseconds = Math.round(duration[0] * 1e3 + duration[1] / 1e6)
    console.log(`${name.padEnd(12)} ${owner} ${outcome.padEnd(8)} ${milliseconds} ms`)
  }
  const { resourceMetrics } = await reader.collect()
  for (const { descriptor, dataPoints } of resourceMetrics.scopeMetrics[0].metrics) {
    const value = dataPoints[0]?.value
    console.log(descriptor.name.padEnd(12), value?.count ?? value)
  }
  await locks.close()
}

main()
