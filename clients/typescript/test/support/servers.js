// One route in each framework. Without options, the route does not use the package at all.
//
// The handler gets { request, respond(status, body, headers) }, and the framework's own objects. `hook` is called by a response
// hook of the framework, whose result must reach the client. `onError` is awaited by the framework's error handler.
import { once } from 'node:events';
import { request as httpRequest } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { atEnd } from './database.js';

const PATH = '/orders';
const describe = (error) => [error.mappedStatus ?? error.status ?? 500, { error: error.code ?? error.message }];

/** Responds at once, unless the error handler has other work to do first. */
const respondAfter = (onError, respond) => void (onError ? Promise.resolve(onError()).finally(respond) : respond());

/** For frameworks whose handlers return the response. The handler continues after it has responded. */
const returning = (handler, context, toResult) =>
  new Promise((resolve, reject) => {
    handler({
      ...context,
      respond: (status, body = {}, headers = {}) => resolve(toResult(status, body, headers)),
    }).then(resolve, reject);
  });

async function express(handler, options, { before = [], after = [], onError, hook }) {
  const { default: express } = await import('express');
  const { captureBody, idempotency } = await import('pg-idempotency/express');
  const app = express().set('env', 'test').use(captureBody, express.json());
  app.use((req, res, next) => {
    res.set('X-Outer', 'yes').on('finish', hook);
    next();
  });
  // Express 4 does not catch rejections.
  const route = (req, res, next) =>
    handler({
      request: req,
      req,
      res,
      next,
      respond: (status, body = {}, headers = {}) => res.status(status).set(headers).json(body),
    }).catch(next);
  app.all(PATH, before, options ? idempotency(options)(route) : route, after);
  app.use((error, req, res, next) => {
    if (res.headersSent) return next(error);
    const [status, body] = describe(error);
    respondAfter(onError, () => res.status(res.statusCode > 200 ? res.statusCode : status).json(body));
  });
  return app.listen(0, '127.0.0.1');
}

async function fastify(handler, options, { plugins = [], route = {}, onRoute, onError, hook }) {
  const { default: Fastify } = await import('fastify');
  const { idempotency, wrapHandler } = await import('pg-idempotency/fastify');
  const app = Fastify();
  if (options?.mode === 'attempt') app.addHook('onRoute', wrapHandler);
  for (const plugin of plugins) await app.register(plugin);
  if (onRoute) app.addHook('onRoute', onRoute);
  app.addHook('onRequest', async (request, reply) => void reply.header('X-Outer', 'yes'));
  app.addHook('onResponse', async () => void hook());
  app.setErrorHandler((error, request, reply) => {
    const [status, body] = describe(error);
    respondAfter(onError, () => reply.code(reply.statusCode > 200 ? reply.statusCode : status).send(body));
  });
  app.all(PATH, options ? idempotency(options)(route) : route, (request, reply) =>
    handler({
      request,
      reply,
      respond: (status, body = {}, headers = {}) => void reply.code(status).headers(headers).send(body),
    }),
  );
  await app.listen({ port: 0, host: '127.0.0.1' });
  return app.server;
}

async function serveFetch(fetch) {
  const { serve } = await import('@hono/node-server');
  return serve({ fetch, port: 0, hostname: '127.0.0.1', overrideGlobalObjects: false });
}

async function hono(handler, options, { before = [], onError, hook }) {
  const { Hono } = await import('hono');
  const { captureResponse, idempotency } = await import('pg-idempotency/hono');
  const app = new Hono().onError(async (error, c) => {
    await onError?.(c);
    return c.json(describe(error)[1], describe(error)[0]);
  });
  if (options?.mode === 'attempt') app.use(captureResponse);
  app.use(async (c, next) => {
    c.header('X-Outer', 'yes');
    await next();
    hook();
  });
  const route = (c) => returning(handler, { request: c, c }, (status, body, headers) => c.json(body, status, headers));
  app.all(PATH, ...before, ...(options ? [idempotency(options)()] : []), route);
  return serveFetch(app.fetch);
}

async function fetch(handler, options, { hook }) {
  const { idempotency } = await import('pg-idempotency/fetch');
  const json = (status, body, headers) => Response.json(body, { status, headers });
  const route = (request) => returning(handler, { request }, json);
  const served = options ? idempotency(options)(route) : route;
  return serveFetch((request) =>
    served(request)
      .catch((error) => (error instanceof Response ? error : json(...describe(error))))
      .finally(hook),
  );
}

const nest =
  (platform) =>
  async (handler, options, { before = [], plugins = [], onError, hook }) => {
    await import('reflect-metadata');
    const { All, Controller, Module, Req, Res, UseInterceptors } = await import('@nestjs/common');
    const { NestFactory } = await import('@nestjs/core');
    const { ExpressAdapter, FastifyAdapter } = await import(`@nestjs/platform-${platform}`);
    const { finalize } = await import('rxjs');
    const { captureBody, idempotency, IdempotencyInterceptor } = await import('pg-idempotency/nestjs');
    class Orders {
      create(request, reply) {
        return returning(handler, { request }, (status, body, headers) => {
          for (const [name, value] of Object.entries(headers)) reply.header(name, value);
          reply.status(status);
          return body;
        });
      }
    }
    class Application {}
    // JavaScript has no decorators, so they are applied as functions.
    const method = [Orders.prototype, 'create', Object.getOwnPropertyDescriptor(Orders.prototype, 'create')];
    Req()(Orders.prototype, 'create', 0);
    Res({ passthrough: true })(Orders.prototype, 'create', 1);
    All(PATH)(...method);
    // Each platform tests one of the two ways to create the interceptor.
    const { pool, ...routeOptions } = options ?? {};
    const injected = idempotency('POOL', (pool) => ({ pool, scope: () => null }));
    const create = () => (platform === 'express' ? new IdempotencyInterceptor(options) : injected(routeOptions));
    UseInterceptors(...before, ...(options ? [create()] : []))(...method);
    Controller()(Orders);
    Module({ controllers: [Orders], providers: [{ provide: 'POOL', useValue: pool ?? null }] })(Application);
    const app = await NestFactory.create(Application, new (ExpressAdapter ?? FastifyAdapter)(), { logger: false });
    if (platform === 'fastify') for (const plugin of plugins) await app.register(plugin);
    app.use(captureBody);
    app.useGlobalInterceptors({ intercept: (context, next) => next.handle().pipe(finalize(hook)) });
    app.useGlobalFilters({
      catch: (error, host) =>
        respondAfter(onError, () =>
          host.switchToHttp().getResponse().status(describe(error)[0]).send(describe(error)[1]),
        ),
    });
    await app.listen(0, '127.0.0.1');
    return app.getHttpServer();
  };

const ALL = {
  express,
  fastify,
  hono,
  fetch,
  'nestjs on express': nest('express'),
  'nestjs on fastify': nest('fastify'),
};

/** The run on the oldest versions covers the frameworks that are peer dependencies. */
export const FRAMEWORKS = process.env.OLDEST ? ['express', 'fastify', 'hono'] : Object.keys(ALL);

/** Starts a server, and returns a function that sends a request to it. Its `origin` is for other clients. */
export async function serve(framework, handler, options, extras = {}) {
  const server = await ALL[framework](async (context) => handler(context), options, { hook() {}, ...extras });
  if (!server.listening) await once(server, 'listening');
  atEnd(() => server.close().closeAllConnections());
  const send = async ({ key, method = 'POST', headers, body = method === 'POST' ? '{}' : undefined, signal } = {}) => {
    const all = {
      ...(body && { 'content-type': 'application/json' }),
      ...(key && { 'idempotency-key': key }),
      ...headers,
    };
    const target = { host: '127.0.0.1', port: server.address().port, path: PATH, method, headers: all, signal };
    const request = httpRequest(target);
    if (body?.pipe) body.pipe(request);
    else request.end(body);
    const [response] = await once(request, 'response');
    const bytes = await buffer(response);
    return {
      status: response.statusCode,
      message: response.statusMessage,
      headers: response.headers,
      replayed: 'idempotent-replayed' in response.headers,
      body: bytes.toString('latin1'),
      reason: /problem/.test(response.headers['content-type']) ? JSON.parse(bytes).error.code.slice(12) : undefined,
    };
  };
  return Object.assign(send, { origin: `http://127.0.0.1:${server.address().port}` });
}
