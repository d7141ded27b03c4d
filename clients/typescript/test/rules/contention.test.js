// Until its COMMIT, a request waits for no connection that a request blocked on its locks can hold, or it is reported.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { afterCommit, attempt, consume, InsufficientBalanceError, once, transactionalPool } from 'pg-idempotency';
import { mergeMap } from 'rxjs';
import { httpError, inTransaction } from '../comparison/queries.js';
import { count, insert, newPool, select, until } from '../support/database.js';
import { FRAMEWORKS } from '../support/servers.js';
import { collectWarnings } from '../support/warnings.js';
import { gate, NAMES_ATTEMPT, pool, route, untilReleased, wrapper } from './support.js';

const key = 'k';
const BLOCKED =
  "SELECT count(*)::int FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
const read = (client = pool) => client.query('SELECT 1');
const create = ({ write, respond }) => write('a').then(() => void respond(201));
const plugin = (register) => Object.assign(async (app) => void register(app), { [Symbol.for('skip-override')]: true });

/** The first request is reported, with or without a key, and no request is rejected. */
async function assertReported(framework, handler, options, extras) {
  for (const first of [{}, { key: 'first' }]) {
    const { send, logged, rows } = await route(framework, handler, options, extras);
    assert.deepEqual([(await send(first)).status, logged.length], [201, 1]);
    assert.deepEqual([(await send({ key })).status, logged.length, await rows()], [201, 1, ['a', 'a']]);
    assert.match(logged[0].message, /^POST .*second connection/);
    assert.match(logged[0].message, NAMES_ATTEMPT);
  }
}

for (const framework of FRAMEWORKS) {
  describe(framework, () => {
    for (const wrap of [(pool) => pool, transactionalPool]) {
      test(`more requests than connections update one row, on ${wrap.name || 'a plain pool'}`, async () => {
        const small = newPool({ max: 3 });
        async function pay({ request, db, customer, respond }) {
          const client = await db.connect();
          await client.query('BEGIN');
          await client.query('UPDATE wallets SET balance = balance + 1 WHERE customer = $1', [customer]);
          await client.query('COMMIT');
          client.release();
          afterCommit(request, () => read(small));
          respond(201);
        }
        const { send, customer, logged } = await route(framework, pay, { pool: wrap(small) });
        await pool.query('INSERT INTO wallets VALUES ($1, 0)', [customer]);
        const responses = await Promise.all(Array.from({ length: 20 }, (_, n) => send(n % 2 ? { key: `k${n}` } : {})));
        assert.deepEqual(new Set(responses.map(({ status }) => status)), new Set([201]));
        assert.deepEqual([await select('SELECT balance FROM wallets WHERE customer = $1', customer), logged], [20, []]);
      });
    }

    test('requests with different keys count a wrong code in one row, and end in a 4xx', async () => {
      const small = newPool({ max: 4 });
      const shared = transactionalPool(small);
      const endings = Array.from({ length: 12 }, (_, n) => ['thrown', 'sent', 'server error'][n % 3]);
      async function guess({ customer, respond }) {
        await shared.query('UPDATE wallets SET balance = balance + 1 WHERE customer = $1', [customer]);
        const ending = endings.pop();
        if (ending === 'thrown') throw framework === 'fetch' ? new Response(null, { status: 403 }) : httpError(403);
        respond(ending === 'sent' ? 403 : 500);
      }
      const onError = () => shared.query(insert(customer, 'audit'));
      const { send, customer, logged, rows } = await route(framework, guess, { pool: shared }, { onError });
      await pool.query('INSERT INTO wallets VALUES ($1, 0)', [customer]);
      const keys = endings.map((_, n) => `k${n}`);
      let sending;
      await inTransaction(pool, async (blocker) => {
        await blocker.query('SELECT FROM wallets WHERE customer = $1 FOR UPDATE', [customer]);
        sending = Promise.all(keys.map((key) => send({ key })));
        // Every connection now waits for the row, and the other requests wait for a connection.
        await until(async () => small.waitingCount === 8 && (await select(BLOCKED)) === 4);
      });
      const statuses = (await sending).map(({ status }) => status);
      assert.deepEqual(statuses.toSorted(), [...Array(8).fill(403), ...Array(4).fill(500)]);
      for (const key of keys.filter((_, n) => statuses[n] === 403)) assert.ok((await send({ key })).replayed);
      assert.equal(await select('SELECT balance FROM wallets WHERE customer = $1', customer), 8);
      assert.deepEqual([(await rows()).length, logged], [framework === 'fetch' ? 0 : 4, []]);
    });

    // The Fetch API's error handlers are outside the adapter's view.
    for (const mappedStatus of framework === 'fetch' ? [undefined] : [undefined, 402, 500]) {
      const errorHandler = mappedStatus ? `that writes and sends ${mappedStatus}` : 'that does not write';
      test(`requests update one row and then overdraw, with an error handler ${errorHandler}`, async () => {
        const small = newPool({ max: 2 }); // An error handler can get no further connection.
        const shared = transactionalPool(small);
        async function overdraw({ customer }) {
          await shared.query('UPDATE wallets SET balance = balance + 1 WHERE customer = $1', [customer]);
          throw Object.assign(new InsufficientBalanceError('insufficient balance'), { mappedStatus });
        }
        async function compete(keys) {
          const onError = mappedStatus && (() => shared.query(insert(customer, 'audit')));
          const { send, customer, rows } = await route(framework, overdraw, { pool: shared }, { onError });
          await pool.query('INSERT INTO wallets VALUES ($1, 0)', [customer]);
          let sending;
          await inTransaction(pool, async (blocker) => {
            await blocker.query('SELECT FROM wallets WHERE customer = $1 FOR UPDATE', [customer]);
            sending = Promise.all(keys.map((key) => send({ key })));
            await until(async () => (await select(BLOCKED)) === 2);
          });
          const statuses = (await sending).map(({ status }) => status);
          for (const key of keys.filter(Boolean)) assert.ok((await send({ key })).replayed);
          await untilReleased();
          assert.equal(small.idleCount, small.totalCount);
          return [statuses, await select('SELECT balance FROM wallets WHERE customer = $1', customer), await rows()];
        }
        const expected = (status) => [[status, status], 2, mappedStatus ? ['audit', 'audit'] : []];
        assert.deepEqual(await compete([undefined, undefined]), expected(mappedStatus ?? 500));
        assert.deepEqual(await compete(['k1', 'k2']), expected(mappedStatus === 402 ? 402 : 403));
      });
    }

    test('a read on the pool is reported', () =>
      assertReported(framework, (context) => read().then(() => create(context))));

    test('a separate pool, a GET request and attempt mode are not reported', async () => {
      const separate = newPool();
      for (const [each, options, request] of [
        [separate, {}, { key }],
        [pool, {}, { method: 'GET' }],
        [pool, { mode: 'attempt' }, { key }],
        [pool, { unusedTransaction: 'ignore' }, { key }],
        [wrapper, { pool: wrapper }, { key }],
      ]) {
        const { send, logged } = await route(framework, (context) => read(each).then(() => create(context)), options);
        assert.deepEqual([(await send(request)).status, logged], [201, []]);
      }
    });
  });
}

describe('more calls than connections compete for one row, and commit the same rows as without a key', () => {
  /** Makes eight purchases with credit for five. Each logs itself before its check, so a rejection must undo that. */
  async function compete(customer, call) {
    const small = newPool({ max: 4 });
    async function buy(tx) {
      await tx.query(insert(customer));
      const debit = 'UPDATE wallets SET balance = balance - 1 WHERE customer = $1 AND balance > 0';
      if (!(await tx.query(debit, [customer])).rowCount) throw new RangeError();
    }
    await pool.query('INSERT INTO wallets VALUES ($1, 5)', [customer]);
    let calls;
    await inTransaction(pool, async (blocker) => {
      await blocker.query('SELECT FROM wallets WHERE customer = $1 FOR UPDATE', [customer]);
      calls = Promise.allSettled(Array.from({ length: 8 }, (_, n) => call(small, `k${n}`, buy)));
      await until(async () => (await select(BLOCKED)) >= 2);
    });
    const errors = (await calls).flatMap(({ reason }) => reason?.name ?? []);
    const balance = await select('SELECT balance FROM wallets WHERE customer = $1', customer);
    return { errors, balance, orders: await count(customer) };
  }

  for (const [name, call] of Object.entries({
    'no key': (db, key, work) => inTransaction(db, work),
    once: (db, key, work) => once(db, 'ada', 'buy:v1', key, {}, work),
    consume: (db, key, work) => consume(db, 'shop', key, {}, work),
    record: (db, key, record) => attempt(db, 'ada', 'pay:v1', key, {}, () => 'paid', { record }),
  })) {
    test(name, async (t) => {
      collectWarnings(t);
      assert.deepEqual(await compete(name, call), { errors: Array(3).fill('RangeError'), balance: 0, orders: 5 });
    });
  }
});

describe('code that delays the COMMIT and uses the pool is reported', () => {
  test('isFailure', () => assertReported('express', create, { isFailure: () => read().then(() => false) }));

  test('a write in a request without a key', async () => {
    const { send, logged } = await route('express', (context) => pool.query(insert('')).then(() => create(context)));
    assert.equal((await send()).status, 201);
    assert.match(logged.join(), /second connection/);
  });

  test("Fastify's onSend hook", () => {
    const plugins = [plugin((app) => app.addHook('onSend', async () => void (await read())))];
    return assertReported(
      'fastify',
      ({ write, reply }) => write('a').then(() => (reply.code(201), {})),
      {},
      { plugins },
    );
  });

  test('Express middleware that wraps res.json', () => {
    function note(req, res, next) {
      const json = res.json.bind(res);
      res.json = (body) => read().then(() => json(body));
      next();
    }
    return assertReported('express', create, {}, { before: [note] });
  });

  test("a read on middleware's client", () => {
    async function connect(req, res, next) {
      req.db = await pool.connect();
      res.on('finish', () => req.db.release());
      next();
    }
    return assertReported(
      'express',
      (context) => read(context.req.db).then(() => create(context)),
      {},
      { before: [connect] },
    );
  });

  test('a handler that has responded and still holds a client', () =>
    assertReported('express', async (context) => {
      const client = await context.db.connect();
      await create(context);
      await read();
      client.release();
    }));

  for (const framework of FRAMEWORKS.filter((name) => name.startsWith('nestjs'))) {
    test(`an outer interceptor of ${framework}`, () => {
      const note = (value) => read().then(() => value);
      return assertReported(
        framework,
        create,
        {},
        { before: [{ intercept: (_, next) => next.handle().pipe(mergeMap(note)) }] },
      );
    });
  }
});

test('a query that follows the response is not reported', async () => {
  const done = gate();
  const { send, logged } = await route('express', (context) =>
    create(context)
      .then(() => read())
      .then(done.open),
  );
  assert.equal((await send({ key })).status, 201);
  await done;
  assert.deepEqual(logged, []);
});

test('a request is reported while it waits for the second connection', async () => {
  const small = newPool({ max: 2 });
  const occupied = await small.connect();
  const { send, logged } = await route('express', (context) => read(small).then(() => create(context)), {
    pool: small,
  });
  const response = send({ key });
  await until(() => small.waitingCount);
  const messages = logged.join();
  occupied.release();
  assert.deepEqual([(await response).status, logged.length], [201, 1]);
  assert.match(messages, /second connection/);
});

test('a timeout names a wait for the pool that the check could not follow', async (t) => {
  const [small, started] = [newPool({ max: 1 }), gate()];
  const outside = started.then(() => read(small));
  const { send, logged } = await route('express', () => (started.open(), outside), { pool: small });
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const response = send({ key });
  await started;
  t.mock.timers.tick(60_000);
  t.mock.timers.reset();
  assert.equal((await response).status, 500);
  assert.match(logged[0].message, /waiting for a connection/);
  assert.match(logged[0].message, NAMES_ATTEMPT);
});
