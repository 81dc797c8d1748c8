// A NestJS application that provides the manager, uses it in a service, and closes it on shutdown.
// To lock in an interceptor, see ../docs/frameworks.md.
//
// Run `npm install && npm run nestjs` in this directory. Uses the Redis at REDIS_URL, which may be `memory:`.

import 'reflect-metadata'
import { Global, Inject, Injectable, Module, type OnApplicationShutdown } from '@nestjs/common'
import { NestFactory } from '@nestjs/core'
import distLock from '../index.js' // in your project: from 'dist-lock'

const url = process.env.REDIS_URL || 'redis://localhost:6379'
const LOCKS = Symbol('locks')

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
    return this.locks.request(`invoice:${invoice}`, async () => {
      if (this.sent.has(invoice)) return 'already sent'
      await new Promise((resolve) => setTimeout(resolve, 20)) // simulates sending
      this.sent.add(invoice)
      return 'sent'
    })
  }
}

// Running jobs need the database until the drain has ended, so drain in the root module, which Nest 11 and newer
// shut down before its imports. Close the database in the onApplicationShutdown of an imported module, as
// TypeOrmModule does. An earlier hook, such as onModuleDestroy, or a provider of AppModule would close it too soon.
@Module({ imports: [LocksModule], providers: [InvoiceService] })
class AppModule implements OnApplicationShutdown {
  constructor(@Inject(LOCKS) private readonly locks: distLock.DistLock) {}

  onApplicationShutdown() {
    return this.locks.close({ drain: 8000 })
  }
}

const app = await NestFactory.createApplicationContext(AppModule, { logger: false })
// `process.exit()` releases the locks of requests that are still running after the drain.
app.enableShutdownHooks([], { useProcessExit: true })

const invoices = app.get(InvoiceService)
console.log(await Promise.all([invoices.send('42'), invoices.send('42')]))
await app.close()
