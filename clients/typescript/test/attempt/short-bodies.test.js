// A body that is shorter than its Content-Length is not replayed, unless the first client got a complete response.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { gzipSync } from 'node:zlib';
import { getRequestListener } from '@hono/node-server';
import compression from 'compression';
import express from 'express';
import { Hono } from 'hono';
import { captureBody, idempotency } from 'pg-idempotency/express';
import * as hono from 'pg-idempotency/hono';
import { clientOf, start } from './servers.js';
import { newScope, route } from './support.js';

const HEADERS = { 'content-type': 'text/plain', 'content-length': 5000 };
const short = () => ({ headers: HEADERS, body: Readable.from([Buffer.from('done')]) });

function onExpress(options, ...middleware) {
  const app = express().disable('x-powered-by').use(middleware);
  const handler = idempotency(options)((req, res) => res.writeHead(201, HEADERS).end('done'));
  return clientOf(app.post('/pay', handler).listen(0, '127.0.0.1'));
}

function honoInExpress(options, ...middleware) {
  const app = new Hono().use(hono.captureResponse);
  app.post('/pay', hono.idempotency(options)(), () => new Response('done', { headers: HEADERS }));
  const listener = getRequestListener(app.fetch, { overrideGlobalObjects: false });
  const host = express().use(...middleware, listener);
  return clientOf(host.listen(0, '127.0.0.1'));
}

const SERVERS = {
  express: (options) => start('express', short, options),
  fastify: (options) => start('fastify', short, options),
  hono: (options) => start('hono', short, options),
  'hono, with the compression of its host': (options) => honoInExpress(options, compression()),
  'express, with compression before captureBody': (options) => onExpress(options, compression(), captureBody),
};
const WITHOUT_COMPRESSION = {
  fetch: (options) => start('fetch', short, options),
  'fetch, without a body': (options) => start('fetch', () => ({ headers: HEADERS, body: null }), options),
  'express, with all headers in writeHead': (options) => onExpress(options, captureBody),
};

for (const [name, serve] of Object.entries({ ...SERVERS, ...WITHOUT_COMPRESSION })) {
  test(`${name}: a broken response leaves the key unknown`, async () => {
    const send = await serve(newScope().options);
    await assert.rejects(send(), { code: 'ECONNRESET' });
    assert.equal((await send()).reason, 'outcome_unknown');
  });
}

for (const [name, serve] of Object.entries(SERVERS)) {
  test(`${name}: a response whose wrong length was removed by compression is replayed`, async () => {
    const send = await serve(newScope().options);
    const first = await send({ headers: { 'accept-encoding': 'gzip' } });
    assert.equal(first.headers['content-encoding'], 'gzip');
    const { replayed, body } = await send();
    assert.deepEqual({ replayed, body }, { replayed: true, body: 'done' });
  });
}

test('fetch: a short body that its host may compress is stored, with a warning', async () => {
  const { send, state, logged } = route(() => new Response('done', { headers: HEADERS }));
  await send({ 'idempotency-key': 'k', 'accept-encoding': 'gzip' });
  assert.equal(await state(), 'completed');
  assert.match(logged[0].message, /shorter than its Content-Length/);
});

test('hono: a request that accepts compression in vain leaves the key unknown', async () => {
  const send = await honoInExpress(newScope().options);
  await assert.rejects(send({ headers: { 'accept-encoding': 'gzip' } }), { code: 'ECONNRESET' });
  assert.equal((await send()).reason, 'outcome_unknown');
});

for (const mode of ['attempt', 'transaction']) {
  for (const body of ['done', null]) {
    test(`fetch in ${mode} mode: a short body (${body}) is stored, even if log throws`, async () => {
      const messages = [];
      const log = ({ message }) => assert(!messages.push(message));
      const respond = () => new Response(body, { headers: HEADERS });
      const { send, outcomes } = route(respond, { mode, log });
      for (let count = 0; count < 2; count++) await send({ 'idempotency-key': 'k', 'accept-encoding': 'gzip' });
      assert.deepEqual(outcomes(), ['executed', 'replayed']);
      assert.match(messages.join(), /its Content-Length/);
    });
  }
}

test('a forwarded response of fetch is replayed, although it has the length of the encoded body', async (t) => {
  const app = express().use((req, res) => res.set('content-encoding', 'gzip').send(gzipSync('done')));
  const upstream = app.listen(0, '127.0.0.1');
  t.after(() => upstream.close().closeAllConnections());
  await once(upstream, 'listening');
  const { send, outcomes } = route(() => fetch(`http://127.0.0.1:${upstream.address().port}`));
  const headers = { 'idempotency-key': 'k', 'accept-encoding': 'gzip' };
  const first = await send(headers);
  assert(first.body.length < Number(first.headers.get('content-length')));
  assert.equal((await send(headers)).body, 'done');
  assert.deepEqual(outcomes(), ['executed', 'replayed']);
});

test('status 304 is stored with any Content-Length', async () => {
  const { send, state } = route(() => new Response(null, { status: 304, headers: HEADERS }));
  await send();
  assert.equal(await state(), 'completed');
});
