// One route in each framework, behind middleware for CORS, request IDs, compression, a transaction and a timeout.
//
// The handler gets { request, attempt } and returns { status, headers, body }; the body is a string or a Readable.
// `commit` runs after the handler and before the response. When `timeout()` resolves, middleware responds with 429.
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { request as httpRequest } from 'node:http';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { attemptOf } from 'pg-idempotency';
import { atEnd } from '../support/database.js';

const ignore = () => {};

async function call(handler, request) {
  const { status = 201, headers, body = 'done' } = (await handler({ request, attempt: attemptOf(request) })) ?? {};
  return { status, headers: { 'content-type': 'text/plain', ...headers }, body };
}

async function sendOnExpress(res, { status, headers, body }) {
  res.status(status).set(headers);
  if (body instanceof Readable) await pipeline(body, res);
  else res.send(body);
}

const expressMiddleware = async ({ commit, timeout }) => [
  (await import('compression')).default(),
  (req, res, next) => {
    res.set({ 'Access-Control-Allow-Origin': req.get('Origin') ?? '*', 'X-Request-Id': randomUUID() });
    timeout?.().then(() => res.status(429).end());
    const { end } = res;
    const fail = () => end.call(res.status(500).set('Content-Length', 0));
    if (commit) res.end = (...args) => (commit().then(() => end.apply(res, args), fail), res);
    next();
  },
];

async function addFastifyHooks(app, { commit, timeout }) {
  if (!process.env.OLDEST) await app.register((await import('@fastify/compress')).default);
  app.addHook('onRequest', async (request, reply) => {
    reply.header('Access-Control-Allow-Origin', request.headers.origin ?? '*');
    timeout?.().then(() => void reply.code(429).send());
  });
  app.addHook('onSend', async (request, reply) => {
    reply.header('X-Request-Id', randomUUID());
    if (reply.statusCode < 500) await commit?.();
  });
}

async function express(handler, options, extras) {
  const { default: express } = await import('express');
  const { captureBody, idempotency } = await import('pg-idempotency/express');
  const app = express().set('env', 'test');
  if (!extras.withoutOuterPart) app.use(captureBody);
  if (extras.before) app.use(extras.before);
  app.use(await expressMiddleware(extras), express.json());
  const route = async (req, res) => {
    const result = await call(handler, req);
    if (!res.headersSent) await sendOnExpress(res, result);
  };
  return app.all('/pay', idempotency(options)(route)).listen(0, '127.0.0.1');
}

async function fastify(handler, options, extras) {
  const { default: Fastify } = await import('fastify');
  const { idempotency, wrapHandler } = await import('pg-idempotency/fastify');
  const app = Fastify();
  if (!extras.withoutOuterPart) app.addHook('onRoute', wrapHandler);
  await addFastifyHooks(app, extras);
  app.all('/pay', idempotency(options)(), async (request, reply) => {
    const { status, headers, body } = await call(handler, request);
    return reply.code(status).headers(headers).send(body);
  });
  await app.listen({ port: 0, host: '127.0.0.1' });
  return app.server;
}

const toResponse = ({ body, ...init }) =>
  new Response(body instanceof Readable ? ReadableStream.from(body) : body, init);

async function serveFetch(fetch) {
  const { serve } = await import('@hono/node-server');
  return serve({ fetch, port: 0, hostname: '127.0.0.1', overrideGlobalObjects: false });
}

async function hono(handler, options, { commit, timeout, withoutOuterPart }) {
  const { Hono } = await import('hono');
  const { compress } = await import('hono/compress');
  const { cors } = await import('hono/cors');
  const { captureResponse, idempotency } = await import('pg-idempotency/hono');
  const app = new Hono().onError((error, c) => c.text('failed', error.status ?? 500));
  if (!withoutOuterPart) app.use(captureResponse);
  app.use(cors({ origin: (origin) => origin }), compress(), async (c, next) => {
    const expired = timeout?.().then(() => Promise.reject(Object.assign(new Error(), { status: 429 })));
    await Promise.race([next(), ...(expired ? [expired] : [])]);
    c.header('X-Request-Id', randomUUID());
    await commit?.();
  });
  app.all('/pay', idempotency(options)(), async (c) => toResponse(await call(handler, c)));
  return serveFetch(app.fetch);
}

async function fetch(handler, options) {
  const { idempotency } = await import('pg-idempotency/fetch');
  const route = idempotency(options)(async (request) => toResponse(await call(handler, request)));
  return serveFetch((request) => route(request).catch(() => new Response('failed', { status: 500 })));
}

const nest = (platform) => async (handler, options, extras) => {
  await import('reflect-metadata');
  const { All, Controller, HttpException, Module, Req, Res, UseInterceptors } = await import('@nestjs/common');
  const { NestFactory } = await import('@nestjs/core');
  const { ExpressAdapter, FastifyAdapter } = await import(`@nestjs/platform-${platform}`);
  const { from, mergeMap, race } = await import('rxjs');
  const { captureBody, IdempotencyInterceptor } = await import('pg-idempotency/nestjs');
  class Payments {
    // On Express the handler responds by itself, and on Fastify NestJS does.
    async pay(request, reply) {
      const result = await call(handler, request);
      if (platform === 'express') return reply.headersSent || sendOnExpress(reply, result);
      if (!reply.sent) reply.code(result.status).headers(result.headers);
      return result.body;
    }
  }
  class Application {}
  const method = [Payments.prototype, 'pay', Object.getOwnPropertyDescriptor(Payments.prototype, 'pay')];
  Req()(Payments.prototype, 'pay', 0);
  Res({ passthrough: platform !== 'express' })(Payments.prototype, 'pay', 1);
  All('/pay')(...method);
  UseInterceptors(new IdempotencyInterceptor(options))(...method);
  Controller()(Payments);
  Module({ controllers: [Payments] })(Application);
  const app = await NestFactory.create(Application, new (ExpressAdapter ?? FastifyAdapter)(), { logger: false });
  if (!extras.withoutOuterPart) app.use(captureBody);
  if (platform === 'express') app.use(await expressMiddleware({ commit: extras.commit }));
  else await addFastifyHooks(app.getHttpAdapter().getInstance(), { commit: extras.commit });
  const expire = () => from(extras.timeout()).pipe(mergeMap(() => Promise.reject(new HttpException('', 429))));
  if (extras.timeout) app.useGlobalInterceptors({ intercept: (context, next) => race(next.handle(), expire()) });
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

/** Starts the route, and returns `clientOf` its server. */
export const start = async (framework, handler, options, extras = {}) =>
  clientOf(await ALL[framework](handler, options, extras));

/**
 * Returns a function that sends a request, by default with the key "k". Its member `open` returns the request without
 * waiting, and `disconnect` closes such a request and waits until the server has noticed.
 */
export async function clientOf(server) {
  if (!server.listening) await once(server, 'listening');
  atEnd(() => server.close().closeAllConnections());
  const sockets = new Map();
  // The adapter would take a later listener, or a read of `destroyed`, for the application's.
  server.on('connection', (socket) =>
    sockets.set(socket.remotePort, new Promise((resolve) => socket.once('close', resolve))),
  );

  function open({ key = 'k', method = 'POST', path = '/pay', headers, body = '{}' } = {}) {
    const all = { 'content-type': 'application/json', ...(key && { 'idempotency-key': key }), ...headers };
    const target = { host: '127.0.0.1', port: server.address().port, path, method, headers: all, agent: false };
    return httpRequest(target)
      .on('error', ignore)
      .end(method === 'GET' ? undefined : body);
  }
  async function disconnect(request) {
    const closed = sockets.get(request.socket.localPort);
    request.destroy();
    await closed;
    await new Promise(setImmediate);
  }
  async function send(options) {
    const [response] = await once(open(options), 'response');
    const { statusCode: status, headers } = response;
    const bytes = await buffer(response);
    const problem = /problem/.test(headers['content-type']) ? JSON.parse(bytes) : undefined;
    const reason = problem?.error.code.replace('idempotency_', '');
    return { status, headers, bytes, body: String(bytes), problem, reason, replayed: 'idempotent-replayed' in headers };
  }
  return Object.assign(send, { open, disconnect });
}
