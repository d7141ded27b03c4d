// What is particular to one framework when an adapter protects a whole application.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import express from 'express';
import Fastify from 'fastify';
import { Hono } from 'hono';
import 'reflect-metadata';
import { transactionOf } from 'pg-idempotency';
import * as forExpress from 'pg-idempotency/express';
import * as forFastify from 'pg-idempotency/fastify';
import * as forFetch from 'pg-idempotency/fetch';
import * as forHono from 'pg-idempotency/hono';
import * as forNest from 'pg-idempotency/nestjs';
import { clientOf } from '../attempt/servers.js';
import { newScope } from '../attempt/support.js';
import { count, insert } from '../support/database.js';

const MODES = ['transaction', 'attempt'];
const KEYED = { method: 'POST', headers: { 'idempotency-key': 'k' } };

const listen = (...middleware) =>
  clientOf(
    express()
      .set('env', 'test')
      .use(forExpress.captureBody, ...middleware)
      .listen(0, '127.0.0.1'),
  );

test('the defaults cannot have an exemption', () => {
  const defaults = { ...newScope().options, exempt: () => true };
  const error = { name: 'ConfigurationError', message: /^exempt is not allowed in the defaults/ };
  for (const { idempotency } of [forExpress, forFastify, forFetch, forHono]) {
    assert.throws(() => idempotency(defaults), error);
  }
  const Interceptor = forNest.idempotency('POOL', () => defaults)();
  assert.throws(() => new Interceptor(), error);
});

test('Express: idempotent itself is not middleware', async () => {
  const idempotent = forExpress.idempotency(newScope().options);
  assert.throws(() => idempotent(), /app\.use\(idempotent\(router\)\)/);
  const { status, body } = await (await listen(idempotent))();
  assert.equal(status, 500);
  assert.match(body, /idempotent is not middleware/);
});

for (const mode of MODES) {
  test(`Express, ${mode} mode: a request passes one protected router, and replays in the next`, async () => {
    const { options, scope } = newScope({ mode });
    const idempotent = forExpress.idempotency(options);
    const second = express.Router().post('/pay', (req, res, next) => {
      transactionOf(req)
        .query(insert(scope))
        .then(() => res.sendStatus(404), next);
    });
    const send = await listen(idempotent(express.Router()), idempotent(second));
    const [first, retry] = [await send(), await send()];
    assert.deepEqual([first.status, retry.status, retry.replayed, await count(scope)], [404, 404, true, 1]);
  });

  test(`Fetch API, ${mode} mode: a request that is passed twice is not nested in itself`, async () => {
    const { options } = newScope({ mode });
    const handler = forFetch.idempotency(options)(() => new Response(randomUUID()));
    const request = new Request('http://127.0.0.1/', KEYED);
    assert.equal(await (await handler(request)).text(), await (await handler(request)).text());
  });

  test(`Hono, ${mode} mode: an adapter that the last handler calls still protects it`, async () => {
    const middleware = forHono.idempotency(newScope({ mode }).options)();
    const app = new Hono().use(forHono.captureResponse);
    app.post('/', (c) => middleware(c, async () => void (c.res = c.text(randomUUID()))));
    assert.equal(await (await app.request('/', KEYED)).text(), await (await app.request('/', KEYED)).text());
  });

  test(`Fastify, ${mode} mode: the handler of a WebSocket route keeps its arguments`, async () => {
    const idempotent = forFastify.idempotency(newScope({ mode }).options);
    const app = Fastify();
    app.addHook('onRoute', (route) => void Object.assign(route, idempotent(route)));
    app.addHook('onRoute', forFastify.wrapHandler);
    // Like @fastify/websocket, this hook passes a socket and the request to the route's handler.
    app.addHook('onRoute', (route) => {
      const { handler } = route;
      route.handler = (request) => handler('socket', request);
    });
    app.get('/', async (socket, request) => `${socket} ${request.url}`);
    assert.equal((await app.inject({ url: '/', headers: KEYED.headers })).body, 'socket /');
  });
}

test('Express, transaction mode: no later handler succeeds after the writes of a router were rolled back', async () => {
  const { options, scope } = newScope({ mode: 'transaction' });
  const router = express.Router().use((req, res, next) => {
    transactionOf(req)
      .query(insert(scope))
      .then(() => next(), next);
  });
  let runs = 0;
  const send = await listen(forExpress.idempotency(options)(router), (req, res) => res.json(++runs));
  assert.deepEqual([(await send()).status, runs, await count(scope)], [500, 0, 0]);
});

test("Hono: a warning names the route, not the application's middleware", async () => {
  const { options, logged } = newScope({ mode: 'transaction' });
  const app = new Hono().use(forHono.idempotency(options)()).post('/orders/:id', (c) => c.json({}, 201));
  await app.request('/orders/7', KEYED);
  assert.match(logged[0].message, /^POST \/orders\/:id: the handler succeeded without using/);
});
