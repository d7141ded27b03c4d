// A stored response must describe work that the application has committed, and no retry may overlap its producer.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { PassThrough } from 'node:stream';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import express from 'express';
import Fastify from 'fastify';
import * as forExpress from 'pg-idempotency/express';
import * as forFastify from 'pg-idempotency/fastify';
import { count, insert, until } from '../support/database.js';
import { clientOf, start } from './servers.js';
import { gate, newScope, pool } from './support.js';

/** Begins a transaction that commits when the response finishes, and rolls back if the connection closes first. */
async function beginUntilEnd(response, ended) {
  const client = await pool.connect();
  await client.query('BEGIN');
  let isOpen = true;
  const end = (statement) => () => {
    if (isOpen) ended.open(client.query(statement).finally(() => client.release()));
    isOpen = false;
  };
  response.on('finish', end('COMMIT')).on('close', end('ROLLBACK'));
  return client;
}

/** The handlers use callbacks. `work` gets the middleware's transaction. */
const SERVERS = {
  express(options, ended, work) {
    const app = express().use(forExpress.captureBody, express.json(), async (req, res, next) => {
      req.db = await beginUntilEnd(res, ended);
      next();
    });
    const handler = (req, res) => void work(req.db).then(() => res.sendStatus(201));
    return app.post('/pay', forExpress.idempotency(options)(handler)).listen(0, '127.0.0.1');
  },
  async fastify(options, ended, work) {
    const app = Fastify().addHook('onRoute', forFastify.wrapHandler);
    app.addHook('preHandler', async (request, reply) => void (request.db = await beginUntilEnd(reply.raw, ended)));
    const handler = (request, reply) => void work(request.db).then(() => reply.code(201).send());
    await app.post('/pay', forFastify.idempotency(options)(), handler).listen({ port: 0, host: '127.0.0.1' });
    return app.server;
  },
};

/** The client leaves when `pause` is called, by the route's `scope` or by the handler. */
async function leaveDuring(framework, phase, overrides, meanwhile = () => {}) {
  const [paused, resumed, ended] = [gate(), gate(), gate()];
  const pause = async (current) => current === phase && (paused.open(), resumed);
  const key = newScope({ ...overrides, scope: () => pause('claim').then(() => key.scope) });
  const work = (db) => db.query(insert(key.scope)).then(() => pause('handler'));
  const send = await clientOf(await SERVERS[framework](key.options, ended, work));
  const request = send.open();
  await paused;
  await send.disconnect(request);
  await meanwhile(key, ended);
  resumed.open();
  const { command } = await ended;
  await until(async () => ![undefined, 'in_progress'].includes(await key.state()));
  await send(); // A late response would have been recorded by now.
  return [command, await key.state(), await count(key.scope)];
}

for (const framework of Object.keys(SERVERS)) {
  for (const phase of ['claim', 'handler']) {
    test(`${framework}: middleware commits on finish after a disconnect during the ${phase}`, async () => {
      assert.deepEqual(await leaveDuring(framework, phase), ['COMMIT', 'completed', 1]);
    });
  }

  test(`${framework}: a disconnect stays hidden while a callback-style handler outlasts its lease`, async () => {
    const outlast = async ({ renews }) => {
      for (let index = 0; index < 4; index++) await renews();
    };
    assert.deepEqual(await leaveDuring(framework, 'handler', { leaseMs: 300 }, outlast), ['COMMIT', 'completed', 1]);
  });

  test(`${framework}: a response is not stored once middleware has learned of the disconnect`, async () => {
    const outcome = await leaveDuring(
      framework,
      'handler',
      { attemptTimeoutMs: 1, leaseMs: 50 },
      (key, ended) => ended,
    );
    assert.deepEqual(outcome, ['ROLLBACK', 'unknown', 0]);
  });
}

test('a response is sent but not stored if its handler then fails, as when its own commit does', async () => {
  const failAfter = (respond) => async (request, response) => {
    respond(response);
    await pool.query('SELECT 1 / 0');
  };
  const [first, second] = [newScope(), newScope()];
  const onExpress = express().set('env', 'test').use(forExpress.captureBody);
  onExpress.post('/pay', forExpress.idempotency(first.options)(failAfter((res) => res.send('paid'))));
  const onFastify = Fastify().addHook('onRoute', forFastify.wrapHandler);
  onFastify.post(
    '/pay',
    forFastify.idempotency(second.options)(),
    failAfter((reply) => reply.send('paid')),
  );
  await onFastify.listen({ port: 0, host: '127.0.0.1' });
  for (const [server, { state }] of [
    [onExpress.listen(0, '127.0.0.1'), first],
    [onFastify.server, second],
  ]) {
    assert.equal((await (await clientOf(server))()).body, 'paid');
    await until(async () => (await state()) !== 'in_progress');
    assert.equal(await state(), 'unknown');
  }
});

test('Express: a file that is not sent after a disconnect leaves the key unknown', async () => {
  const [started, left] = [gate(), gate()];
  const { options, reaches } = newScope({ leaseMs: 300 });
  const handler = (req, res) => (
    started.open(),
    left.then(() => res.sendFile(fileURLToPath(import.meta.url), { dotfiles: 'allow' }))
  );
  const app = express().use(forExpress.captureBody).post('/pay', forExpress.idempotency(options)(handler));
  const send = await clientOf(app.listen(0, '127.0.0.1'));
  const request = send.open();
  await started;
  await send.disconnect(request);
  left.open();
  await reaches('unknown');
});

for (const framework of ['express', 'fastify', 'hono', 'nestjs on fastify']) {
  test(`${framework}: an abandoned stream may still have a producer, so its attempt is not released`, async () => {
    const body = new PassThrough();
    const { options, state } = newScope({ operation: 'charge:v1', maxResponseBytes: 1 });
    const send = await start(framework, () => (body.write('long'), { body }), options);
    const request = send.open();
    await once(request, 'response');
    await send.disconnect(request);
    await until(async () => (body.destroyed || body.write('more'), (await state()) !== 'in_progress'));
    assert.equal(await state(), 'unknown');
  });
}
