// A NestJS application that provides the manager and uses it in a service.
// To lock in an interceptor, or to stop scheduled jobs and leaders, see ../docs/frameworks.md.
//
// Run `npm install && npm run nestjs` in this directory. Uses the Redis at REDIS_URL, which may be `memory:`.

import 'reflect-metadata'
import { Global, Inject, Injectable, Module } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import distLock from '../index.js' // in your project: from 'dist-lock'

const url = process.env.REDIS_URL || 'redis://localhost:6379'
const LOCKS = Symbol('locks')

// The shared manager needs no shutdown hook. Closing it in one fails the calls of modules that are still
// running, such as a queue's jobs. So does quitting a client that it was created from, so pass a URL.
@Global()
@Module({
  providers: [{ provide: LOCKS, useFactory: () => distLock(url) }],
  exports: [LOCKS],
})
class LocksModule {}

/** Sends each invoice once, even for concurrent calls. A real service would keep `sent` in a database. */
@Injectable()
class InvoiceService {
  private readonly sent = new Set<string>()

  constructor(@Inject(LOCKS) private readonly locks: distLock.DistLock) {}

  send(invoice: string): Promise<'sent' | 'already sent'> {
    // Without a timeout, a handler or job that waits for a busy lock would delay the shutdown.
    return this.locks.request(`invoice:${invoice}`, { timeout: 2000 }, async () => {
      if (this.sent.has(invoice)) return 'already sent'
      await new Promise((resolve) => setTimeout(resolve, 20)) // simulates sending
      this.sent.add(invoice)
      return 'sent'
    })
  }
}

@Module({ imports: [LocksModule], providers: [InvoiceService] })
class AppModule {}

const app = await NestFactory.createApplicationContext(AppModule, { logger: false })
// `process.exit()` releases the locks of requests that are still running. The option needs Nest 11.1.10 or newer.
app.enableShutdownHooks([], { useProcessExit: true })

const invoices = app.get(InvoiceService)
console.log(await Promise.all([invoices.send('42'), invoices.send('42')]))
await app.close()
