'use strict'

// For each stack, a request handler with the block of docs/frameworks.md, and one with the natural mistake.

const { Readable } = require('node:stream')
const { createGzip } = require('node:zlib')
const ts = require('typescript')
const { evaluate, exampleWith } = require('../../support/blocks.js')

const block = (text) => exampleWith('docs/frameworks.md', text)

/** Stores the lock in `target`, and calls `proceed` under it. */
function lockAround(locks, target, proceed) {
  return locks.request('account:42', {}, (lock) => {
    target.lock = lock
    return proceed()
  })
}

async function express(addRoute) {
  // In this environment, Express does not print the errors of handlers.
  const app = require('express')().set('env', 'test')
  await addRoute(app)
  return app
}

async function fastify(addRoute) {
  const app = require('fastify')()
  await addRoute(app)
  await app.ready()
  return app.routing
}

function koa(...middleware) {
  const { Router } = require('@koa/router')
  const app = new (require('koa'))()
  app.silent = true
  return app.use(new Router().post('/deposit/:id', ...middleware).routes()).callback()
}

const NEST_MODULE = `
  @Controller()
  class Accounts {
    @Post('deposit/:id')
    @UseInterceptors(AccountLock)
    post(@Req() req) {
      return deposit(req.params.id, req.lock)
    }
  }

  @Module({ controllers: [Accounts] })
  export class App {}
`

async function nest(interceptor, variables) {
  require('reflect-metadata')
  const common = await import('@nestjs/common')
  const { NestFactory } = await import('@nestjs/core')
  const { from, lastValueFrom } = require('rxjs')
  const compilerOptions = { experimentalDecorators: true, module: 'commonjs', target: 'es2022' }
  const { outputText } = ts.transpileModule(interceptor + NEST_MODULE, { compilerOptions })
  const exports = {}
  await evaluate(outputText, { ...common, ...variables, exports, from, lastValueFrom })
  const app = await NestFactory.create(exports.App, { logger: false })
  await app.init()
  return app.getHttpAdapter().getInstance()
}

/** Replaces text that must be there. */
function edited(code, text, replacement) {
  if (!code.includes(text)) throw new Error(`the block has no ${text}`)
  return code.replace(text, replacement)
}

const koaMiddleware = (variables) => evaluate(`${block('ctx.state')}\nreturn locked`, variables)

const sendRows = (variables, code = block('sendRows')) =>
  evaluate(`${code}\nreturn sendRows`, { ...variables, require, createGzip })

const streaming = (send) =>
  express((app) => app.post('/deposit/:id', (req, res) => send(req.params.id, res)))

const CORRECT = {
  Express: (variables) => express((app) => evaluate(block('res.json'), { ...variables, app })),
  Fastify: (variables) => fastify((app) => evaluate(block('params: {'), { ...variables, app })),
  NestJS: (variables) => nest(block('NestInterceptor'), variables),
  Koa: async (variables) =>
    koa(await koaMiddleware(variables), async (ctx) => {
      ctx.body = await variables.deposit(ctx.params.id, ctx.state.lock)
    }),
  'a stream in Express': async (variables) => streaming(await sendRows(variables)),
  'a stream with gzip': async (variables) => {
    const code = edited(block('sendRows'), '}), res', '}), createGzip(), res')
    return streaming(await sendRows(variables, code))
  },
  'a stream in Koa': async (variables) => {
    const send = await sendRows(variables)
    const reportErrors = (ctx, next) => next().catch(() => (ctx.status = 503))
    return koa(reportErrors, async (ctx) => {
      ctx.status = 200
      await send(ctx.params.id, ctx.res)
      ctx.respond = false
    })
  },
}

const MISTAKES = {
  'next() in an Express middleware': ({ locks, deposit }) =>
    express((app) =>
      app.post(
        '/deposit/:id',
        (req, res, next) => lockAround(locks, req, next),
        async (req, res) => res.json(await deposit(req.params.id, req.lock)),
      ),
    ),
  'done() in a Fastify hook': ({ locks, deposit }) =>
    fastify((app) => {
      const preHandler = (req, reply, done) => void lockAround(locks, req, done).catch(() => {})
      app.post('/deposit/:id', { preHandler }, (req) => deposit(req.params.id, req.lock))
    }),
  'next.handle() in a NestJS interceptor': (variables) => {
    const lazy = edited(block('NestInterceptor'), 'lastValueFrom(next.handle())', 'next.handle()')
    return nest(edited(lazy, 'from(result)', 'result'), variables)
  },
  'a streamed body behind the Koa middleware': async (variables) =>
    koa(await koaMiddleware(variables), (ctx) => {
      ctx.body = Readable.from(variables.rows(ctx.params.id, ctx.state.lock))
    }),
  'source.pipe(res)': ({ locks, rows }) =>
    streaming((id, res) =>
      locks.request(`account:${id}`, {}, (lock) => {
        const source = Readable.from(rows(id, lock)).on('error', () => res.destroy())
        return source.pipe(res)
      }),
    ),
}

module.exports = { CORRECT, MISTAKES }
