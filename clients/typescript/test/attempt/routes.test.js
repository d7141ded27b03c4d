// The rules of attempt mode that depend on the adapter.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { PassThrough, Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { describe, test } from 'node:test';
import { gunzipSync } from 'node:zlib';
import { transactionOf } from 'pg-idempotency';
import { count, insert, until } from '../support/database.js';
import { FRAMEWORKS } from '../support/servers.js';
import { start } from './servers.js';
import { gate, newScope } from './support.js';

const LONG = 'x'.repeat(3000);

for (const framework of FRAMEWORKS) {
  describe(framework, () => {
    const withMiddleware = { skip: framework === 'fetch' && 'the Fetch API has no middleware' };
    async function route(handler, overrides, extras) {
      const key = newScope(overrides);
      const attempts = [];
      const counted = (context) => (attempts.push(context.attempt), handler(context));
      return { ...key, attempts, send: await start(framework, counted, key.options, extras) };
    }

    test('a handler that was written for transaction mode runs once', async () => {
      const { send, scope } = await route(({ request }) =>
        transactionOf(request)
          .query(insert(scope))
          .then(() => {}),
      );
      const [first, retry] = [await send(), await send()];
      assert.deepEqual([first.status, first.replayed, retry.body, retry.replayed], [201, false, 'done', true]);
      assert.match((await send({ body: '[]' })).problem.detail, /: the body differs$/);
      assert.equal((await send({ key: null })).status, 201);
      assert.equal(await count(scope), 2);
    });

    test('a missing outer part fails before the handler', withMiddleware, async () => {
      const { send, attempts, logged, state } = await route(() => {}, {}, { withoutOuterPart: true });
      assert.deepEqual([(await send()).reason, attempts, await state()], ['configuration', [], undefined]);
      assert.match(logged[0].message, /captureBody|captureResponse|wrapHandler/);
      assert.equal((await send({ key: null })).status, 201);
    });

    test('a replay has fresh headers and is compressed once', withMiddleware, async () => {
      const { send, find } = await route(() => ({ body: LONG, headers: { 'cache-control': 'no-store' } }));
      const from = (origin, encoding) => send({ headers: { origin, 'accept-encoding': encoding } });
      const all = [await from('a', 'gzip'), await from('b', 'gzip'), await from('c', 'identity')];
      const decoded = all.map(({ headers, bytes }) => String(headers['content-encoding'] ? gunzipSync(bytes) : bytes));
      const header = (name) => all.map(({ headers }) => headers[name]);
      assert.deepEqual(decoded, [LONG, LONG, LONG]);
      if (!process.env.OLDEST) assert.deepEqual(header('content-encoding'), ['gzip', 'gzip', undefined]);
      assert.deepEqual(header('access-control-allow-origin'), ['a', 'b', 'c']);
      assert.equal(new Set(header('x-request-id')).size, 3);
      for (const name of ['cache-control', 'content-type', 'vary']) assert.equal(new Set(header(name)).size, 1, name);
      assert.doesNotMatch(String((await find('response')).response.headers), /access-control/);
      const mismatch = await send({ body: '[]', headers: { origin: 'd' } });
      assert.deepEqual([mismatch.status, mismatch.headers['access-control-allow-origin']], [422, 'd']);
    });

    test(
      "the response is stored after the middleware's commit, which a replay also reaches",
      withMiddleware,
      async () => {
        const states = [];
        const { send, state } = await route(() => {}, {}, { commit: async () => states.push(await state()) });
        assert.deepEqual([(await send()).status, (await send()).replayed], [201, true]);
        assert.deepEqual(states, ['in_progress', 'completed']);
      },
    );

    test("the middleware's failed commit is not stored", withMiddleware, async () => {
      const { send, attempts } = await route(() => {}, {}, { commit: () => Promise.reject(new Error('at commit')) });
      assert.equal((await send()).status, 500);
      const retry = await send();
      assert.deepEqual(
        [retry.reason, retry.headers['retry-after'], attempts.length],
        ['outcome_unknown', undefined, 1],
      );
    });

    for (const [operation, final] of [
      ['http:v1', 'unknown'],
      ['charge:v1', 'released'],
    ]) {
      test(`a timeout's response is not stored, and ${operation} waits for the handler`, withMiddleware, async () => {
        const [started, end] = [gate(), gate()];
        const timeouts = [started];
        const timeout = () => timeouts.pop() ?? gate();
        const { send, reaches, attempts } = await route(() => (started.open(), end), { operation }, { timeout });
        assert.equal((await send()).status, 429);
        assert.equal((await send()).reason, 'in_progress');
        end.open();
        await reaches(final);
        assert.equal(attempts.length, 1);
      });
    }

    for (const [name, body] of Object.entries({ text: () => LONG, stream: () => Readable.from([LONG, LONG]) })) {
      // NestJS destroys a returned stream when it sees that the socket is closed.
      const expected = name === 'stream' && framework === 'nestjs on fastify' ? 'outcome_unknown' : undefined;
      test(`a disconnect does not cancel the handler: ${name}`, async () => {
        const end = gate();
        const { send, attempts, state } = await route(() => end.then(() => ({ body: body() })), {
          leaseMs: expected && 300,
        });
        const request = send.open({ headers: { 'accept-encoding': 'gzip' } });
        await until(() => attempts.length);
        await send.disconnect(request);
        end.open();
        await until(async () => (await state()) !== 'in_progress');
        const retry = await send();
        assert.equal(attempts.length, 1);
        // The original signal may have ended so short a stream. Hono's is compressed, like an ordinary response.
        if (name === 'stream' && framework === 'fetch') return assert.equal(retry.status, 410);
        assert.equal(retry.reason, expected);
        if (!expected) assert.equal(retry.body, name === 'text' ? LONG : LONG + LONG);
      });
    }

    test('a stream reaches the client before it ends, and is stored before its end does', async () => {
      const body = new PassThrough();
      const { send, state } = await route(() => (body.write('a'), { body }));
      const [response] = await once(send.open(), 'response');
      await once(response, 'readable');
      assert.equal(await state(), 'in_progress');
      body.end('b');
      assert.deepEqual([await text(response), await state(), (await send()).body], ['ab', 'completed', 'ab']);
    });

    test('a stream that fails is not stored', async () => {
      const body = new PassThrough();
      const { send, reaches } = await route(() => (body.write('a'), { body }));
      const [response] = await once(send.open(), 'response');
      await once(
        response.on('error', () => {}),
        'readable',
      );
      body.destroy(new Error('the source failed'));
      await reaches('unknown');
    });

    test('an endless stream stops after its client has left', async () => {
      const body = new Readable({ read: () => setImmediate(() => body.push(LONG)) });
      const { send, reaches } = await route(() => ({ body }), { maxResponseBytes: 100_000 });
      const request = send.open();
      await once(request, 'response');
      await send.disconnect(request);
      await reaches('unknown');
      await until(() => body.destroyed);
    });

    test('an oversized stream is sent whole, and its retry gets 410', async () => {
      const { send } = await route(() => ({ body: Readable.from(Array(50).fill(LONG)) }), { maxResponseBytes: 4000 });
      assert.equal((await send()).body, LONG.repeat(50));
      assert.equal((await send()).problem.detail, 'the request ended with status 201, and its response was not stored');
    });

    for (const [name, respond] of Object.entries({
      returned: () => ({ status: 409, body: LONG, headers: { 'set-cookie': 'a=b', 'retry-after': '9' } }),
      raised: async () => {
        const Type = framework.startsWith('nestjs') ? (await import('@nestjs/common')).HttpException : Error;
        throw Object.assign(new Type('sold out', 404), { status: 404, statusCode: 404 });
      },
      streamed: () => ({ status: 404, body: Readable.from([LONG, LONG]) }),
      endless: () => ({
        status: 404,
        body: new Readable({
          read() {
            this.push(LONG);
          },
        }),
      }),
    })) {
      test(`after a run that may have acted, a ${name} 4xx is replaced, and the key is unknown`, async () => {
        const handler = ({ attempt }) => (attempt.mayHaveActed ? respond() : { status: 502 });
        const { send, state, outcomes, reasons } = await route(handler, { operation: 'charge:v1' });
        await send();
        const { status, reason, headers } = await send({ headers: { origin: 'a', 'accept-encoding': 'gzip' } });
        assert.deepEqual([status, reason, await state()], [409, 'outcome_unknown', 'unknown']);
        assert.deepEqual([headers['set-cookie'], headers['retry-after']], [undefined, undefined]);
        if (framework !== 'fetch') assert.equal(headers['access-control-allow-origin'], 'a');
        assert.deepEqual([outcomes(), reasons().length], [['failed', 'unknown'], 2]);
      });
    }

    test("after a run that may have acted, a timeout's 4xx is replaced too", withMiddleware, async () => {
      const [started, end] = [gate(), gate()];
      const timeouts = [gate(), started];
      const handler = ({ attempt }) => (attempt.mayHaveActed ? (started.open(), end) : { status: 502 });
      const { send, state } = await route(handler, { operation: 'charge:v1' }, { timeout: () => timeouts.shift() });
      await send();
      assert.deepEqual([(await send()).reason, await state()], ['outcome_unknown', 'unknown']);
      end.open();
    });

    // Node's client rejects a response that has both Content-Length and Transfer-Encoding.
    for (const mode of ['attempt', 'transaction']) {
      test(`${mode} mode frames a short stream and its replay once`, async () => {
        const headers = { 'transfer-encoding': 'chunked' };
        const { send } = await route(() => ({ headers, body: Readable.from(['do', 'ne']) }), { mode });
        assert.deepEqual([(await send()).body, (await send()).body], ['done', 'done']);
      });
    }

    test('a repeatable route runs again with the same provider key, and only notPerformed releases', async () => {
      const steps = [() => Promise.reject(new Error('no response')), () => ({ status: 502 }), () => {}];
      const { send, attempts } = await route(() => steps.shift()(), { operation: 'charge:v1' });
      for (const status of [500, 502, 201, 201]) assert.equal((await send()).status, status);
      assert.deepEqual(
        attempts.map(({ number }) => number),
        [1, 2, 3],
      );
      assert.equal(new Set(attempts.map(({ providerKey }) => providerKey)).size, 1);

      const freed = await route(({ attempt }) => (attempt.number > 1 ? {} : (attempt.notPerformed(), { status: 429 })));
      for (const status of [429, 201, 201]) assert.equal((await freed.send()).status, status);
      assert.equal(freed.attempts.length, 2);
    });
  });
}
