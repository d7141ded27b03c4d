// On a plain pool, throwing rolls back even if the error handler runs inside the adapter.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { describe, test } from 'node:test';
import express from 'express';
import Fastify from 'fastify';
import { Hono } from 'hono';
import { InProgressError, transactionalPool, transactionOf } from 'pg-idempotency';
import { captureBody, idempotency } from 'pg-idempotency/express';
import { idempotency as forFastify } from 'pg-idempotency/fastify';
import { idempotency as forHono } from 'pg-idempotency/hono';
import { httpError } from '../comparison/queries.js';
import { atEnd, count, insert, newPool } from '../support/database.js';

const pool = newPool();
const KEY = { 'idempotency-key': 'k' };

/** Returns an adapter's options for a new customer, and a handler that writes and throws 404. */
function setUp() {
  const customer = randomUUID();
  const write = (request) => transactionOf(request).query(insert(customer));
  const fail = (request) => write(request).then(() => Promise.reject(httpError(404)));
  return { options: { pool, mode: 'transaction', scope: () => customer }, write, fail, rows: () => count(customer) };
}

describe('express', () => {
  const onError = (error, req, res, next) => (res.headersSent ? next(error) : res.sendStatus(error.status));

  /** `build` fills a router that is already wrapped. */
  async function send(build, headers, overrides, api = express.Router()) {
    const { options, write, fail, rows } = setUp();
    const idempotent = idempotency({ ...options, ...overrides });
    const server = express().use(captureBody, idempotent(api)).listen(0, '127.0.0.1');
    atEnd(() => server.close().closeAllConnections());
    build(api, (req, res, next) => fail(req).catch(next), { idempotent, write });
    await once(server, 'listening');
    const { status } = await fetch(`http://127.0.0.1:${server.address().port}/`, { method: 'POST', headers });
    return { status, rows: await rows() };
  }

  const PLACES = {
    'the router': (api, fail) => api.post('/', fail).use(onError),
    'the route': (api, fail) => api.post('/', fail, onError),
    'an inner router': (api, fail) => api.use(express.Router().post('/', fail).use(onError)),
    'an inner application': (api, fail) => api.use(express().post('/', fail).use(onError)),
    "an inner adapter's router": (api, fail, { idempotent }) =>
      api.use(idempotent(express.Router().post('/', fail).use(onError))),
  };
  for (const [place, build] of Object.entries(PLACES)) {
    for (const headers of [KEY, {}]) {
      test(`an error handler on ${place} rolls back, with the headers ${JSON.stringify(headers)}`, async () => {
        assert.deepEqual(await send(build, headers), { status: 404, rows: 0 });
      });
    }
  }

  for (const [name, overrides] of Object.entries({
    'rollbackClientErrors: false': { rollbackClientErrors: false },
    'a transactionalPool': { pool: transactionalPool(pool) },
  })) {
    test(`the write stays with ${name}`, async () => {
      assert.deepEqual(await send(PLACES['the router'], KEY, overrides), { status: 404, rows: 1 });
    });
  }

  const later = (req, res, next) => setImmediate(next);
  for (const [name, mount] of Object.entries({
    directly: (inner) => inner,
    'in another': (inner) => express().use(inner),
    'in another, after asynchronous middleware': (inner) => express().use(later, inner),
  })) {
    test(`an error handler rolls back on an application that is mounted ${name}`, async () => {
      const build = (api, fail) => api.use(mount(express().post('/', fail).use(onError)));
      assert.deepEqual(await send(build, KEY, {}, express()), { status: 404, rows: 0 });
    });
  }

  const failAtOnce = (req, res, next) => next(httpError(404));

  test('an error handler rolls back on a mounted application that fails synchronously', async () => {
    const build = (api, _, { write }) =>
      api.use((req, res, next) => write(req).then(() => next())).use(express().post('/', failAtOnce).use(onError));
    assert.deepEqual(await send(build, KEY, {}, express()), { status: 404, rows: 0 });
  });

  const after = (query) => (error, req, res, next) => query(req).then(() => onError(error, req, res, next), next);
  const onHeldClient = async (req, sql) => {
    const client = await transactionOf(req).connect();
    await client.query(sql).finally(() => client.release());
  };
  for (const [name, query] of Object.entries({
    transactionOf: (req, sql) => transactionOf(req).query(sql),
    'req.transaction': (req, sql) => req.transaction.query(sql),
    'a client': onHeldClient,
  })) {
    test(`a 4xx does not hide the loss of an error handler's write on ${name}`, async () => {
      const audit = after((req) => query(req, insert(randomUUID())));
      for (const headers of [KEY, {}]) {
        const build = (api, fail) => api.post('/', fail).use(audit);
        assert.deepEqual(await send(build, headers, { log() {} }), { status: 500, rows: 0 });
      }
    });
  }

  for (const [thrown, status] of [
    [404, 500],
    [503, 503],
  ]) {
    for (const [ending, responders] of Object.entries({ 'passes on': [], 'responds to': [onError] })) {
      test(`the loss is logged if an error handler writes and ${ending} a ${thrown}`, async () => {
        const logged = [];
        const build = (api, _, { write }) =>
          api
            .post('/', (req, res, next) => next(httpError(thrown)))
            .use((error, req, res, next) => write(req).then(() => next(error)), ...responders);
        assert.deepEqual(await send(build, KEY, { log: (error) => logged.push(error) }), { status, rows: 0 });
        assert.equal(logged.length, 1);
        assert.match(logged[0].message, /writes of an error handler inside/);
      });
    }
  }

  test("the package's 409 stays if an error handler writes and passes it on", async () => {
    const build = (api, _, { write }) =>
      api
        .post('/', (req, res, next) => next(new InProgressError('an inner key is in use')))
        .use((error, req, res, next) => write(req).then(() => next(error)));
    assert.deepEqual(await send(build, KEY, { log() {} }), { status: 409, rows: 0 });
  });

  test("a 503 does not wait for the handler's query, although an error handler has sent another", async () => {
    const holder = await pool.connect();
    await holder.query('SELECT pg_advisory_lock(503)');
    const startQuery = (req, sql) =>
      void transactionOf(req)
        .query(sql)
        .catch(() => {});
    const build = (api, _, { write }) =>
      api
        .post('/', async (req, res, next) => {
          await write(req);
          startQuery(req, 'SELECT pg_advisory_xact_lock(503)');
          next(httpError(503));
        })
        .use((error, req, res, next) => (startQuery(req, "SELECT lower('A')"), onError(error, req, res, next)));
    assert.deepEqual(await send(build, KEY).finally(() => holder.release(true)), { status: 503, rows: 0 });
  });

  test("an error handler's query that fails in an aborted transaction does not change the status", async () => {
    const failQuietly = (req, sql) =>
      transactionOf(req)
        .query(sql)
        .catch(() => {});
    const build = (api, _, { write }) =>
      api
        .post('/', (req, res, next) =>
          write(req)
            .then(() => failQuietly(req, 'SELECT 1 / 0'))
            .then(() => next(httpError(409))),
        )
        .use(after((req) => failQuietly(req, 'SELECT count(*)')));
    assert.deepEqual(await send(build, KEY), { status: 409, rows: 0 });
  });

  test("neither an error handler's read nor a write that follows the error changes the status", async () => {
    const build = (api, _, { write }) =>
      api
        .post('/', (req, res, next) => (failAtOnce(req, res, next), void write(req)))
        .use(after((req) => transactionOf(req).query("SELECT lower('A')")));
    assert.deepEqual(await send(build, KEY), { status: 404, rows: 0 });
  });

  test("an error handler's write commits once with the request that it resumes", async () => {
    const build = (api, _, { write }) =>
      api
        .use(failAtOnce)
        .use((error, req, res, next) => write(req).then(() => next()))
        .post('/', (req, res) => write(req).then(() => res.sendStatus(201)));
    assert.deepEqual(await send(build, KEY), { status: 201, rows: 2 });
  });

  test('a 4xx commits if it is sent after an error handler has resumed the request', async () => {
    const build = (api, _, { write }) =>
      api
        .use((req, res, next) => next(new Error('no session')))
        .use((error, req, res, next) => next())
        .post('/', (req, res) => write(req).then(() => res.sendStatus(403)));
    assert.deepEqual(await send(build, KEY), { status: 403, rows: 1 });
  });
});

test("fastify: a route's errorHandler rolls back", async () => {
  const { options, fail, rows } = setUp();
  const errorHandler = (error, request, reply) => reply.code(error.status).send();
  const app = Fastify().post('/', forFastify(options)({ errorHandler }), fail);
  assert.equal((await app.inject({ method: 'POST', url: '/', headers: KEY })).statusCode, 404);
  assert.equal(await rows(), 0);
});

test("hono: an inner application's onError rolls back", async () => {
  const { options, fail, rows } = setUp();
  const api = new Hono().post('/', fail).onError((error, c) => c.body(null, error.status));
  const app = new Hono().use(forHono(options)()).route('/', api);
  assert.equal((await app.request('/', { method: 'POST', headers: KEY })).status, 404);
  assert.equal(await rows(), 0);
});
