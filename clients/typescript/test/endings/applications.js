// One route in each framework, under each kind of error handler. Without options, it does not use the package at all.
import { setImmediate as nextTurn } from 'node:timers/promises';

const statusOf = (error, current = 200) => error.statusCode ?? (current >= 400 ? current : 500);
const bodyOf = (error) => ({ problem: error.message });

function rethrow(error) {
  throw error;
}

const onExpress = (error, _req, res, next) =>
  res.headersSent ? next(error) : res.status(statusOf(error)).json(bodyOf(error));

const express = {
  errorHandlers: {
    default() {},
    synchronous: (app) => app.use(onExpress),
    waiting: (app) => app.use((error, req, res, next) => nextTurn().then(() => onExpress(error, req, res, next))),
  },
  async build(handler, options, addErrorHandler) {
    const { default: express } = await import('express');
    const { captureBody, idempotency } = await import('pg-idempotency/express');
    const app = express().set('env', 'test');
    if (options) app.use(captureBody);
    const route = (req, res, next) => handler({ request: req, res, next });
    addErrorHandler(app.use(express.json()).post('/', options ? idempotency(options)(route) : route));
    return app;
  },
};

const onFastify = (error, reply) => (reply.code(statusOf(error, reply.statusCode)), bodyOf(error));

const fastify = {
  hasHttp2: true,
  // Fastify sends an empty response when an async handler ends, which races with these.
  racing: ['waiting'],
  errorHandlers: {
    default() {},
    synchronous: (app) => app.setErrorHandler((error, _, reply) => void reply.send(onFastify(error, reply))),
    returning: (app) => app.setErrorHandler(async (error, _, reply) => onFastify(error, reply)),
    waiting: (app) =>
      app.setErrorHandler((error, _, reply) => nextTurn().then(() => reply.send(onFastify(error, reply)))),
    // Fastify would send any other thrown value with 200.
    throwing: (app) => app.setErrorHandler((error) => rethrow(Object.assign(new Error(error.message), error))),
    rejecting: (app) => app.setErrorHandler(async (error) => rethrow(error)),
    'onError hook': (app) => app.addHook('onError', (_request, _reply, _error, done) => done()),
    'onSend hook': (app) => app.addHook('onSend', async (_request, _reply, payload) => payload),
    '@fastify/express': (app) => app.register(import('@fastify/express')),
  },
  async build(handler, options, addErrorHandler, http2) {
    const { default: Fastify } = await import('fastify');
    const { idempotency, wrapHandler } = await import('pg-idempotency/fastify');
    const app = Fastify({ http2 });
    addErrorHandler(app);
    if (options) app.addHook('onRoute', wrapHandler);
    const route = { schema: { response: { 202: { type: 'object', required: ['id'], properties: { id: {} } } } } };
    app.post('/', options ? idempotency(options)(route) : route, (request, reply) => handler({ request, reply }));
    await app.ready();
    return app.routing;
  },
};

async function toListener(fetch) {
  const { getRequestListener } = await import('@hono/node-server');
  return getRequestListener(fetch);
}

const onWeb = (error) => Response.json(bodyOf(error), { status: statusOf(error) });

const hono = {
  hasHttp2: true,
  errorHandlers: {
    default() {},
    synchronous: (app) => app.onError(onWeb),
    waiting: (app) => app.onError((error) => nextTurn().then(() => onWeb(error))),
    throwing: (app) => app.onError(rethrow),
  },
  async build(handler, options, addErrorHandler) {
    const { Hono } = await import('hono');
    const { captureResponse, idempotency } = await import('pg-idempotency/hono');
    const app = new Hono();
    addErrorHandler(app);
    // Hono treats a route without middleware differently.
    const middleware = options ? [captureResponse, idempotency(options)()] : [(_, next) => next()];
    return toListener(app.post('/', ...middleware, (c) => handler({ request: c, c })).fetch);
  },
};

const fetch = {
  hasHttp2: true,
  errorHandlers: { default: rethrow, synchronous: onWeb },
  async build(handler, options, onError) {
    const { idempotency } = await import('pg-idempotency/fetch');
    const route = async (request) => handler({ request });
    const served = options ? idempotency(options)(route) : route;
    return toListener((request) => served(request).catch(onError));
  },
};

const nest = (platform) => ({
  // NestJS's filter is the same in both, but only with `passthrough` does it send the handler's result.
  errorHandlers: { '@Res()': false, '@Res({ passthrough: true })': true },
  async build(handler, options, passthrough) {
    await import('reflect-metadata');
    const { Controller, Module, Post, Req, Res } = await import('@nestjs/common');
    const { NestFactory } = await import('@nestjs/core');
    const { ExpressAdapter, FastifyAdapter } = await import(`@nestjs/platform-${platform}`);
    const { captureBody, IdempotencyInterceptor } = await import('pg-idempotency/nestjs');
    class Orders {
      create(request, reply) {
        return handler({ request, reply, res: reply });
      }
    }
    class Application {}
    Req()(Orders.prototype, 'create', 0);
    Res({ passthrough })(Orders.prototype, 'create', 1);
    Post()(Orders.prototype, 'create', Object.getOwnPropertyDescriptor(Orders.prototype, 'create'));
    Controller()(Orders);
    Module({ controllers: [Orders] })(Application);
    const app = await NestFactory.create(Application, new (ExpressAdapter ?? FastifyAdapter)(), { logger: false });
    if (options) app.use(captureBody).useGlobalInterceptors(new IdempotencyInterceptor(options));
    const instance = (await app.init()).getHttpAdapter().getInstance();
    await instance.ready?.();
    return instance.routing ?? instance;
  },
});

export const APPLICATIONS = {
  express,
  fastify,
  hono,
  fetch,
  'nestjs on express': nest('express'),
  'nestjs on fastify': nest('fastify'),
};
