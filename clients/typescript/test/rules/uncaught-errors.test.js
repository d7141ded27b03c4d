// An uncaught error for which the package has a 4xx reaches the error handlers. That 4xx replaces only a 500.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { describe, test } from 'node:test';
import express from 'express';
import { Hono } from 'hono';
import { InsufficientBalanceError, once, transactionOf } from 'pg-idempotency';
import { idempotency } from 'pg-idempotency/express';
import { idempotency as honoIdempotency } from 'pg-idempotency/hono';
import { insert, items, until } from '../support/database.js';
import { FRAMEWORKS } from '../support/servers.js';
import { ignore, pool, route, wrapper } from './support.js';

const key = 'k';
const ERRORS = {
  insufficient_balance: [403, () => Promise.reject(new InsufficientBalanceError('insufficient balance'))],
  invalid_argument: [400, ({ db }) => db.query("SELECT 'x'::int")],
  request_mismatch: [
    422,
    async ({ db, customer }) => {
      for (const request of [1, 2]) await once(db, customer, 'inner:v1', key, request, () => 1);
    },
  ],
};
const [, overdraw] = ERRORS.insufficient_balance;

/** The error handlers of these tests respond with `mappedStatus`, or else with 500. */
const failing = (fail, written, mappedStatus) => async (context) => {
  for (const item of written) await context.write(item);
  await fail(context).catch((error) => Promise.reject(Object.assign(error, { mappedStatus })));
};

for (const framework of FRAMEWORKS) {
  describe(framework, () => {
    for (const [reason, [status, fail]] of Object.entries(ERRORS)) {
      test(`${reason} keeps a committed write, and is replayed`, async () => {
        const { send, rows } = await route(framework, failing(fail, ['count']), { pool: wrapper });
        const [first, retry] = [await send({ key }), await send({ key })];
        assert.deepEqual([first.status, first.reason, retry.status, retry.body], [status, reason, status, first.body]);
        assert.ok(retry.replayed);
        assert.deepEqual(await rows(), ['count']);
      });

      test(`${reason} frees the key on a plain pool`, async () => {
        const events = [];
        const onOutcome = ({ outcome }) => events.push(outcome);
        const { send, rows, logged } = await route(framework, failing(fail, ['count']), { onOutcome });
        const response = await send({ key });
        assert.deepEqual([response.status, response.reason], [status, reason]);
        assert.deepEqual(await rows(), []);
        assert.deepEqual(events, ['freed']);
        assert.equal(logged.length, status === 400 ? 1 : 0);
      });
    }

    if (framework === 'fetch') return; // Its error handlers are outside the adapter's view.

    for (const written of [[], ['count']]) {
      test(`an error handler's 402 is sent after ${written.length} writes, as without a key`, async () => {
        const { send, rows } = await route(framework, failing(overdraw, written, 402), { pool: wrapper });
        const [first, retry] = [await send({ key }), await send({ key })];
        assert.deepEqual([first.status, retry.status, retry.replayed], [402, 402, written.length > 0]);
        assert.deepEqual(await rows(), written);
      });

      test(`an error handler's 503 is sent after ${written.length} writes, and rolls back`, async () => {
        const { send, rows } = await route(framework, failing(overdraw, written, 503), { pool: wrapper });
        assert.equal((await send({ key })).status, 503);
        assert.deepEqual(await rows(), []);
      });

      test(`an error handler's audit row stays when its 500 is replaced after ${written.length} writes`, async () => {
        let write;
        const handler = (context) => (({ write } = context), failing(overdraw, written)(context));
        const { send, rows } = await route(framework, handler, { pool: wrapper }, { onError: () => write('log') });
        const response = await send({ key });
        assert.deepEqual([response.reason, response.headers['x-outer']], ['insufficient_balance', outer(framework)]);
        assert.deepEqual(await rows(), [...written, 'log']);
      });
    }

    test('an error handler can undo a committed write', async () => {
      const onError = () => wrapper.query('DELETE FROM orders WHERE customer = $1', [customer]);
      const { send, rows, customer } = await route(framework, failing(overdraw, ['a']), { pool: wrapper }, { onError });
      assert.equal((await send({ key })).status, 403);
      assert.deepEqual(await rows(), []);
    });

    test("an error handler's 402 is sent on a plain pool", async () => {
      const { send, rows } = await route(framework, failing(overdraw, ['count'], 402));
      assert.equal((await send({ key })).status, 402);
      assert.deepEqual(await rows(), []);
    });

    test("an error handler's success does not hide a function's lost write on a plain pool", async () => {
      const writeUnseen = ({ db, customer }) =>
        db.query(`DO $$ BEGIN INSERT INTO orders (customer, item) VALUES ('${customer}', 'a'); END $$`).then(overdraw);
      const { send } = await route(framework, failing(writeUnseen, [], 200));
      assert.equal((await send({ key })).reason, 'configuration');
    });

    test("a mismatch of the request's own key skips the error handlers", async () => {
      let calls = 0;
      const handler = ({ write, respond }) => write('a').then(() => void respond(201));
      const { send } = await route(framework, handler, {}, { onError: () => calls++ });
      await send({ key });
      assert.equal((await send({ key, body: '[]' })).reason, 'request_mismatch');
      assert.equal(calls, 0);
    });
  });
}

const outer = (framework) => (framework.startsWith('nestjs') ? undefined : 'yes');

for (const [name, db] of Object.entries({ 'a plain pool': pool, transactionalPool: wrapper })) {
  /** Serves a handler that writes `written` and then calls `fail`, with an `app.onError` that throws again. */
  async function inRethrowingHono(written, fail, { outer = (c, next) => next(), onOutcome } = {}) {
    const customer = randomUUID();
    const app = new Hono().onError((error) => Promise.reject(error)).use(outer);
    app.post('/', honoIdempotency({ pool: db, mode: 'transaction', scope: () => customer, onOutcome })(), async (c) => {
      for (const item of written) await (db === pool ? transactionOf(c) : db).query(insert(customer, item));
      await fail(c);
    });
    const response = await app.request('/', { method: 'POST', headers: { 'idempotency-key': key } });
    return [response.status, await items(customer)];
  }

  for (const written of [[], ['count']]) {
    test(`Hono's onError can throw the error again after ${written.length} writes on ${name}`, async () => {
      assert.deepEqual(await inRethrowingHono(written, overdraw), [403, db === pool ? [] : written]);
    });

    test(`an earlier c.res is not taken for the response of onError after ${written.length} writes on ${name}`, async () => {
      const [status] = await inRethrowingHono(written, (c) => ((c.res = c.json({}, 201)), overdraw()));
      assert.equal(status, 403);
    });

    test(`Hono's onError can throw another kind of error again after ${written.length} writes on ${name}`, async () => {
      await assert.rejects(
        inRethrowingHono(written, () => Promise.reject(new RangeError('crash'))),
        RangeError,
      );
    });

    test(`outer middleware can respond to what onError throws after ${written.length} writes on ${name}`, async () => {
      const outer = (c, next) => next().then(ignore, () => c.json({}, 503));
      const crash = () => Promise.reject(new RangeError('crash'));
      assert.deepEqual(await inRethrowingHono(written, crash, { outer }), [503, []]);
    });
  }

  test(`an earlier c.res does not decide the outcome of a crash on ${name}`, async () => {
    const outcomes = [];
    const crash = (c) => ((c.res = c.json({}, 201)), Promise.reject(new RangeError('crash')));
    await assert.rejects(inRethrowingHono([], crash, { onOutcome: ({ outcome }) => outcomes.push(outcome) }));
    await until(() => outcomes.length > 0);
    assert.deepEqual(outcomes, ['failed']);
  });

  test(`Express's default error handler is replaced on ${name}`, async (t) => {
    const idempotent = idempotency({ pool: db, mode: 'transaction', scope: () => name, log: ignore });
    const handler = (req, res, next) =>
      (db === pool ? req.transaction : db)
        .query("INSERT INTO orders (customer, item) VALUES ($1, 'a')", [name])
        .then(overdraw)
        .catch(next);
    const server = express().set('env', 'test').post('/', idempotent(handler)).listen(0, '127.0.0.1');
    t.after(() => server.close().closeAllConnections());
    await new Promise((resolve) => server.once('listening', resolve));
    const url = `http://127.0.0.1:${server.address().port}/`;
    const response = await fetch(url, { method: 'POST', headers: { 'idempotency-key': key } });
    assert.equal((await response.json()).error.code, 'idempotency_insufficient_balance');
    assert.equal(response.statusText, 'Forbidden');
    assert.equal(response.headers.get('content-security-policy'), null);
  });
}

test("a handler's own status text is sent only with its response", async () => {
  async function statusText(item) {
    const { send } = await route('express', async ({ res, write }) => {
      await write(item);
      Object.assign(res, { statusMessage: 'Mine' }).status(201).end();
    });
    return (await send({ key })).message;
  }
  assert.equal(await statusText('a'), 'Mine');
  assert.equal(await statusText('commit fails'), 'Internal Server Error');
});
