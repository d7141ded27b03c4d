// How long a streamed response may continue after its client has left.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { PassThrough } from 'node:stream';
import { describe, test } from 'node:test';
import { idempotency } from 'pg-idempotency/fetch';
import { Doubt } from '../../dist/attempt/doubt.js';
import { select, until } from '../support/database.js';
import { FRAMEWORKS } from '../support/servers.js';
import { start } from './servers.js';
import { newScope } from './support.js';

const HOUR_MS = 3_600_000;
const NOTE = 'SELECT note FROM idempotency.idempotency_attempt_events WHERE scope = $1 AND note IS NOT NULL';
const TIMED_OUT = 'the response did not end within disconnectTimeoutMs';

/** Starts a response that has sent "a", and disconnects its client. `prepare` may return another form of its `body`. */
async function leaveStream(framework, overrides, prepare) {
  const key = newScope(overrides);
  const body = new PassThrough();
  function handler({ request }) {
    body.write('a');
    return { body: prepare?.(request, body) ?? body };
  }
  const send = await start(framework, handler, key.options);
  const request = send.open();
  const [response] = await once(request, 'response');
  response.on('error', () => {});
  await once(response, 'readable');
  await send.disconnect(request);
  return { ...key, body, send };
}

// NestJS destroys a returned stream when its client leaves, and only this application returns its stream.
for (const framework of FRAMEWORKS.filter((name) => name !== 'nestjs on fastify')) {
  describe(framework, () => {
    test('with disconnectTimeoutMs, a stream that outlasts its lease is stored', async () => {
      const route = await leaveStream(framework, { leaseMs: 300, disconnectTimeoutMs: HOUR_MS });
      // A lease lasts for three renewals. A run that has given up stops them.
      const leaseEnds = new Set();
      await until(
        async () =>
          leaseEnds.add(Number((await route.find('lease_until')).lease_until)).size > 6 || route.events.length,
      );
      route.body.end('b');
      await until(() => route.events.length);
      const retry = await route.send();
      assert.equal(retry.body, 'ab');
      assert.ok(retry.replayed);
    });

    test('by default, a stream that makes progress outlasts its lease, and is stored', async () => {
      const route = await leaveStream(framework, { leaseMs: 300 });
      const leaseEnds = new Set();
      let sent = 'a';
      await until(async () => {
        route.body.write(`${sent.length},`);
        sent += `${sent.length},`;
        return leaseEnds.add(Number((await route.find('lease_until')).lease_until)).size > 5 || route.events.length;
      });
      route.body.end();
      await until(() => route.events.length);
      assert.equal((await route.send()).body, sent);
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

  test(`${framework}: a stream that follows the request's signal is stored whole`, async () => {
    const route = await leaveStream(framework, {}, endAtSignal);
    if (!route.body.writableEnded) route.body.end('b');
    await until(() => route.events.length);
    assert.equal((await route.send()).body, 'ab');
  });

  test(`${framework}: a stream that the delayed signal ends is not stored`, async () => {
    const route = await leaveStream(framework, { disconnectTimeoutMs: 1 }, endAtSignal);
    await until(() => route.events.length);
    assert.equal(await route.state(), 'unknown');
  });
}

test("express: a stream that the socket's listener ends is not stored", async () => {
  const route = await leaveStream('express', {}, ({ socket }, body) => void socket.on('close', () => body.end()));
  await until(() => route.events.length);
  assert.equal(await route.state(), 'unknown');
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
  await until(() => route.events.length);
  assert.equal(await route.state(), 'unknown');
});

for (const [body, state] of Object.entries({ '': 'unknown', whole: 'completed' })) {
  test(`express: a response "${body}" that begins after the socket's listener has run is ${state}`, async () => {
    const route = newScope();
    let closed;
    const handler = ({ request }) =>
      (closed = new Promise((resolve) => request.socket.on('close', () => resolve({ status: 200, body }))));
    const send = await start('express', handler, route.options);
    const request = send.open();
    await until(() => Boolean(closed));
    await send.disconnect(request);
    await until(() => route.events.length);
    assert.equal(await route.state(), state);
  });
}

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
  'the original signal': (_, original) => original,
  'the signal of a copy': (request) => (request.copy = new Request(request)).signal,
})) {
  test(`fetch: a stream that ${name} ends is not stored`, async () => {
    const [route, client] = [newScope(), new AbortController()];
    const init = { method: 'POST', headers: { 'idempotency-key': 'k' }, signal: client.signal };
    const request = new Request('http://127.0.0.1/', init);
    const { signal } = request;
    const response = await idempotency(route.options)(() => {
      const start = (output) => {
        output.enqueue(Buffer.from('a'));
        signalOf(request, signal).addEventListener('abort', () => output.close());
      };
      return new Response(new ReadableStream({ start }));
    })(request);
    client.abort();
    await response.text();
    assert.equal(await route.state(), 'unknown');
  });
}
