// How long a streamed response may continue after its client has left.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { PassThrough, Readable } from 'node:stream';
import { describe, test } from 'node:test';
import Fastify from 'fastify';
import { Hono } from 'hono';
import { compress } from 'hono/compress';
import * as forFastify from 'pg-idempotency/fastify';
import { idempotency } from 'pg-idempotency/fetch';
import * as forHono from 'pg-idempotency/hono';
import { Doubt } from '../../dist/attempt/doubt.js';
import { select, until } from '../support/database.js';
import { listen } from '../support/protocols.js';
import { FRAMEWORKS } from '../support/servers.js';
import { start } from './servers.js';
import { configure, gate, newScope } from './support.js';

const HOUR_MS = 3_600_000;
const NOTE = 'SELECT note FROM idempotency.idempotency_attempt_events WHERE scope = $1 AND note IS NOT NULL';
const TIMED_OUT = 'the response did not end within disconnectTimeoutMs';

const post = (signal, headers) =>
  new Request('http://127.0.0.1/', { method: 'POST', headers: { 'idempotency-key': 'k', ...headers }, signal });

/** Starts a response that has sent "a", and disconnects its client. `prepare` may return another form of its `body`. */
async function leaveStream(framework, overrides, prepare, extras) {
  const key = newScope(overrides);
  const body = new PassThrough();
  function handler({ request }) {
    if (body.writable) body.write('a');
    return { body: prepare?.(request, body) ?? body };
  }
  const send = await start(framework, handler, key.options, extras);
  const request = send.open();
  const [response] = await once(request, 'response');
  response.on('error', () => {});
  await once(response, 'readable');
  await send.disconnect(request);
  return { ...key, body, send };
}

/** The attempt is complete, but a retry does not get its body. */
async function assertWithheld({ events, logged, state, send }) {
  await until(() => events.length);
  assert.match(String(logged), /may have cut the response short.*key="k"/);
  assert.equal(await state(), 'completed');
  assert.equal((await send()).status, 410);
}

/** Sends two chunks that seem to be two seconds apart. */
async function keepSending(t, body) {
  const now = performance.now.bind(performance);
  body.write('b');
  await until(() => !body.readableLength);
  await new Promise(setImmediate);
  t.mock.method(performance, 'now', () => now() + 2000);
  body.write('c');
}

// NestJS destroys a returned stream when its client leaves, and only this application returns its stream.
for (const framework of FRAMEWORKS.filter((name) => name !== 'nestjs on fastify')) {
  describe(framework, () => {
    test('with disconnectTimeoutMs, a stream that outlasts its lease is stored', async (t) => {
      const route = await leaveStream(framework, { leaseMs: 300, disconnectTimeoutMs: HOUR_MS });
      // A lease lasts for three renewals. A run that has given up stops them.
      const leaseEnds = new Set();
      await until(
        async () =>
          leaseEnds.add(Number((await route.find('lease_until')).lease_until)).size > 6 || route.events.length,
      );
      await keepSending(t, route.body);
      route.body.end();
      await until(() => route.events.length);
      const retry = await route.send();
      assert.equal(retry.body, 'abc');
      assert.ok(retry.replayed);
    });

    test('by default, a stream that makes progress outlasts its lease, and is stored', async (t) => {
      const route = await leaveStream(framework, { leaseMs: 300 });
      const leaseEnds = new Set();
      let sent = 'a';
      await until(async () => {
        route.body.write(`${sent.length},`);
        sent += `${sent.length},`;
        return leaseEnds.add(Number((await route.find('lease_until')).lease_until)).size > 5 || route.events.length;
      });
      await keepSending(t, route.body);
      route.body.end();
      await until(() => route.events.length);
      assert.equal((await route.send()).body, `${sent}bc`);
    });

    for (const [limit, overrides] of Object.entries({
      disconnectTimeoutMs: { leaseMs: HOUR_MS, disconnectTimeoutMs: 1 },
      'one lease, by default': { leaseMs: 300 },
    })) {
      test(`an endless stream ends after ${limit}, and the log names the option`, async () => {
        const route = await leaveStream(framework, overrides);
        await until(() => route.events.length);
        assert.equal(await route.state(), 'unknown');
        assert.deepEqual(route.reasons(), [TIMED_OUT]);
        assert.equal(await select(NOTE, route.scope), TIMED_OUT);
      });
    }
  });
}

for (const framework of FRAMEWORKS.filter((name) => name === 'hono' || name === 'fetch')) {
  const endAtSignal = (request, body) =>
    void (request.req?.raw ?? request).signal.addEventListener('abort', () => body.end());

  test(`${framework}: a stream that follows the request's signal is stored whole`, async (t) => {
    const route = await leaveStream(framework, {}, endAtSignal);
    await keepSending(t, route.body);
    route.body.end();
    await until(() => route.events.length);
    assert.equal((await route.send()).body, 'abc');
  });

  test(`${framework}: a stream that the delayed signal ends is not stored`, async () => {
    const route = await leaveStream(framework, { disconnectTimeoutMs: 1 }, endAtSignal);
    await until(() => route.events.length);
    assert.equal(await route.state(), 'unknown');
  });
}

test("express: a stream that the socket's listener ends is not stored", async () => {
  const route = await leaveStream('express', {}, ({ socket }, body) => void socket.on('close', () => body.end()));
  await assertWithheld(route);
});

test('express: a repeatable route runs again after a stream that may have ended early', async () => {
  await configure('chat:v1', { repeatable: true });
  const endAtClose = ({ socket }, body) => (body.writableEnded ? 'again' : void socket.on('close', () => body.end()));
  const route = await leaveStream('express', { operation: 'chat:v1' }, endAtClose);
  await until(() => route.events.length);
  assert.deepEqual(route.outcomes(), ['failed']);
  assert.equal((await route.send()).body, 'again');
});

test("express: a stream that earlier middleware's signal ends is not stored", async () => {
  const client = new AbortController();
  const before = (req, res, next) => (req.socket.on('close', () => client.abort()), next());
  const endAtSignal = (_, body) => client.signal.addEventListener('abort', () => body.end());
  await assertWithheld(await leaveStream('express', {}, endAtSignal, { before }));
});

test('express: a stream that cannot see the disconnect is stored, even if it ends at once', async () => {
  const route = await leaveStream('express');
  route.body.end('b');
  await until(() => route.events.length);
  assert.equal((await route.send()).body, 'ab');
});

test('nestjs: a web stream that the framework ends early is not stored', { skip: process.env.OLDEST }, async () => {
  const route = await leaveStream('nestjs on fastify', {}, (_, body) => ReadableStream.from(body));
  await until(() => route.events.length);
  assert.equal(await route.state(), 'unknown');
});

test('express: a stream that ends because it polls the socket is not stored', async () => {
  let socket;
  const route = await leaveStream('express', {}, (request) => void ({ socket } = request));
  if (socket.destroyed) route.body.end();
  await assertWithheld(route);
});

for (const framework of FRAMEWORKS.filter((name) => name === 'express' || name === 'fastify')) {
  test(`${framework}: a stream that the signal of Node's request ends is not stored`, async () => {
    const endAtSignal = (request, body) => (request.raw ?? request).signal.addEventListener('abort', () => body.end());
    await assertWithheld(await leaveStream(framework, {}, endAtSignal));
  });

  test(`${framework}: a stream that ends because it first reads that signal later is not stored`, async () => {
    let raw;
    const route = await leaveStream(framework, {}, (request) => void (raw = request.raw ?? request));
    if (raw.signal.aborted) route.body.end();
    await assertWithheld(route);
  });
}

for (const protocol of ['HTTP/1.1', 'HTTP/2']) {
  test(`${protocol}: a stream that ends because the request is aborted is not stored`, async () => {
    const route = newScope();
    const app = Fastify().addHook('onRoute', forFastify.wrapHandler);
    // Without a listener, the adapter would hide the disconnect from an HTTP/1.1 request too.
    app.addHook('onRequest', async ({ raw }) => void raw.on('close', () => {}));
    app.post('/', forFastify.idempotency(route.options)(), async (request, reply) => {
      reply.hijack().raw.write('a');
      await until(() => request.raw.aborted);
      reply.raw.end();
    });
    await app.ready();
    const server = await listen(app.routing, protocol === 'HTTP/2');
    const headers = { 'idempotency-key': 'k', 'content-length': 0 };
    const { stream, cancel } = server.open(headers);
    stream.end();
    await once(stream, 'response');
    cancel();
    await assertWithheld({ ...route, send: () => server.send(headers) });
  });
}

test('express: a short stream is stored if its client has left before the route', async () => {
  const [route, left] = [newScope(), gate()];
  let hasArrived;
  function before(req, res, next) {
    hasArrived = true;
    left.then(() => next());
  }
  const send = await start('express', () => ({ body: Readable.from(['a', 'b']) }), route.options, { before });
  const request = send.open({ body: '', headers: { 'content-type': 'text/plain' } });
  await until(() => hasArrived);
  await send.disconnect(request);
  left.open();
  await until(() => route.events.length);
  assert.equal((await send({ body: '', headers: { 'content-type': 'text/plain' } })).body, 'ab');
});

test('fetch: a file that begins after the disconnect is stored', async () => {
  const route = newScope();
  const headers = { 'content-type': 'application/pdf' };
  const served = idempotency(route.options)(() => new Response(ReadableStream.from(['a', 'b']), { headers }));
  await served(post(AbortSignal.abort()));
  assert.equal(await (await served(post())).text(), 'ab');
});

test('hono: a compressed response that begins after the disconnect is stored', async () => {
  const [route, left] = [newScope(), gate()];
  let hasStarted;
  const send = await start('hono', () => ((hasStarted = true), left), route.options);
  const headers = { 'accept-encoding': 'gzip' };
  const request = send.open({ headers });
  await until(() => hasStarted);
  await send.disconnect(request);
  left.open({ body: 'a'.repeat(2000) });
  await until(() => route.events.length);
  const retry = await send({ headers });
  assert.equal(retry.status, 201);
  assert.equal(retry.headers['content-encoding'], 'gzip');
});

const NDJSON = { 'content-type': 'application/x-ndjson' };

for (const [framework, name, result, status] of [
  ['express', 'an empty stream', { body: Readable.from([]) }, 410],
  ['express', 'an empty text', { body: '' }, 200],
  ['express', 'a text of JSON lines', { body: '1\n', headers: NDJSON }, 200],
  ['fastify', 'a long text that a hook compresses', { body: 'a'.repeat(200_000) }, 200],
]) {
  test(`${framework}: ${name} that begins after the socket's listener has run replays as ${status}`, async () => {
    const [route, headers] = [newScope(), { 'accept-encoding': 'gzip' }];
    let closed;
    const handler = ({ request }) =>
      (closed = new Promise((resolve) => request.socket.on('close', () => resolve({ status: 200, ...result }))));
    const send = await start(framework, handler, route.options);
    const request = send.open({ headers });
    await until(() => Boolean(closed));
    await send.disconnect(request);
    await until(() => route.events.length);
    assert.equal((await send({ headers })).status, status);
  });
}

for (const [name, respond, status] of [
  ['an empty stream', () => new Response(ReadableStream.from([])), 410],
  ['an empty text', () => new Response(''), 200],
  ['a text of JSON lines', () => new Response('1\n', { headers: NDJSON }), 200],
]) {
  test(`fetch: ${name} that begins after the disconnect replays as ${status}`, async (t) => {
    t.mock.method(performance, 'now', () => 0);
    const served = idempotency(newScope().options)(respond);
    await served(post(AbortSignal.abort()));
    assert.equal((await served(post())).status, status);
  });
}

test('hono: a text is stored if its client leaves while it is being compressed', async (t) => {
  t.mock.method(performance, 'now', () => 0);
  const [client, headers] = [new AbortController(), { 'accept-encoding': 'gzip' }];
  const leave = (c, next) => next().then(() => void setImmediate(() => client.abort()));
  const app = new Hono().use(forHono.captureResponse, leave, compress());
  app.post('/', forHono.idempotency(newScope().options)(), (c) => c.text('a'.repeat(2000)));
  await (await app.request(post(client.signal, headers))).arrayBuffer();
  assert.equal((await app.request(post(undefined, headers))).status, 200);
});

test('a stream is trusted only if it has continued after the notice', (t) => {
  const now = t.mock.method(performance, 'now', () => 0);
  const [doubt, response] = [new Doubt(), { status: 200, headers: [] }];
  doubt.isStream = true;
  doubt.notice();
  const verdicts = [5000, 5001, 6001].map((ms) => {
    now.mock.mockImplementation(() => ms);
    doubt.noteChunk();
    return doubt.concerns(response);
  });
  assert.deepEqual(verdicts, [true, true, false]);
});

for (const [name, signalOf] of Object.entries({
  'a derived signal': (_, derived) => derived,
  'the signal of a copy': (request) => (request.copy = new Request(request)).signal,
})) {
  test(`fetch: a stream that ${name} ends is not stored`, async () => {
    const [route, client] = [newScope(), new AbortController()];
    const init = { method: 'POST', headers: { 'idempotency-key': 'k' }, signal: client.signal };
    const request = new Request('http://127.0.0.1/', init);
    const signal = AbortSignal.any([request.signal]);
    const served = idempotency(route.options)(() => {
      const start = (output) => {
        output.enqueue(Buffer.from('a'));
        signalOf(request, signal).addEventListener('abort', () => output.close());
      };
      return new Response(new ReadableStream({ start }));
    });
    const response = await served(request);
    client.abort();
    await response.text();
    await assertWithheld({ ...route, send: () => served(new Request(request.url, { ...init, signal: null })) });
  });
}
