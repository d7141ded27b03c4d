// An application in each framework, with the adapter `outer` around all its routes, set up as in the manual.
//
// `routes` maps a path to the options of its own adapter, if it has one. `handler` gets the request, and returns the
// body of a 201. Every application turns an error into 400, which an adapter would store.
import { clientOf } from '../attempt/servers.js';

const METHODS = ['get', 'post', 'put', 'patch', 'delete'];

async function express(handler, outer, routes) {
  const { default: express } = await import('express');
  const { captureBody, idempotency } = await import('pg-idempotency/express');
  const idempotent = idempotency({});
  const api = express.Router();
  const route = (req, res, next) => handler(req).then((body) => res.status(201).json(body), next);
  for (const [path, own] of Object.entries(routes)) {
    for (const method of METHODS) api[method](path, own ? idempotent(route, own) : route);
  }
  api.use((error, req, res, next) => (res.headersSent ? next(error) : res.sendStatus(400)));
  return express().use(captureBody, express.json(), idempotent(api, outer)).listen(0, '127.0.0.1');
}

async function fastify(handler, outer, routes) {
  const { default: Fastify } = await import('fastify');
  const { idempotency, wrapHandler } = await import('pg-idempotency/fastify');
  const idempotent = idempotency({});
  const app = Fastify().setErrorHandler((error, request, reply) => reply.code(400).send());
  app.addHook('onRoute', (route) => void Object.assign(route, idempotent(route, outer)));
  app.addHook('onRoute', wrapHandler);
  // The handler returns nothing, so Fastify waits for its reply.
  const route = (request, reply) => void handler(request).then((body) => reply.code(201).send(body));
  await app.register(async (api) => {
    for (const [path, own] of Object.entries(routes)) {
      for (const method of METHODS) api[method](path, own ? idempotent({}, own) : {}, route);
    }
  });
  await app.listen({ port: 0, host: '127.0.0.1' });
  return app.server;
}

async function serveFetch(fetch) {
  const { serve } = await import('@hono/node-server');
  return serve({ fetch, port: 0, hostname: '127.0.0.1', overrideGlobalObjects: false });
}

async function hono(handler, outer, routes) {
  const { Hono } = await import('hono');
  const { captureResponse, idempotency } = await import('pg-idempotency/hono');
  const idempotent = idempotency({});
  const api = new Hono();
  for (const [path, own] of Object.entries(routes)) {
    api.on(METHODS, path, ...(own ? [idempotent(own)] : []), async (c) => c.json(await handler(c), 201));
  }
  const app = new Hono().onError((error, c) => c.body(null, 400));
  return serveFetch(app.use(captureResponse).use(idempotent(outer)).route('/', api).fetch);
}

async function fetch(handler, outer, routes) {
  const { idempotency } = await import('pg-idempotency/fetch');
  const idempotent = idempotency({});
  const route = async (request) => Response.json(await handler(request), { status: 201 });
  const table = new Map(Object.entries(routes).map(([path, own]) => [path, own ? idempotent(route, own) : route]));
  const dispatch = (request) => table.get(new URL(request.url).pathname)(request);
  return serveFetch(idempotent((request) => dispatch(request).catch(() => new Response(null, { status: 400 })), outer));
}

const nest = (platform) => async (handler, outer, routes) => {
  await import('reflect-metadata');
  const { All, Controller, HttpCode, Module, Req, UseInterceptors } = await import('@nestjs/common');
  const { NestFactory } = await import('@nestjs/core');
  const { ExpressAdapter, FastifyAdapter } = await import(`@nestjs/platform-${platform}`);
  const { captureBody, IdempotencyInterceptor } = await import('pg-idempotency/nestjs');
  const controllers = Object.entries(routes).map(([path, own]) => {
    class Route {
      run(request) {
        return handler(request);
      }
    }
    const method = [Route.prototype, 'run', Object.getOwnPropertyDescriptor(Route.prototype, 'run')];
    Req()(Route.prototype, 'run', 0);
    for (const decorate of [All(path), HttpCode(201)]) decorate(...method);
    if (own) UseInterceptors(new IdempotencyInterceptor(own))(...method);
    Controller()(Route);
    return Route;
  });
  class Application {}
  Module({ controllers })(Application);
  const app = await NestFactory.create(Application, new (ExpressAdapter ?? FastifyAdapter)(), { logger: false });
  app.use(captureBody).useGlobalInterceptors(new IdempotencyInterceptor(outer));
  app.useGlobalFilters({
    catch: (error, host) =>
      host
        .switchToHttp()
        .getResponse()
        .status(error.status ?? 400)
        .send(),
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

/** Starts the application, and returns `clientOf` its server. */
export const start = async (framework, ...parts) => clientOf(await ALL[framework](...parts));
