// An application's test that runs in one transaction, with a wrapper that turns all later ones into savepoints.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import pg from 'pg';
import { afterCommit, attempt, consume, once } from 'pg-idempotency';
import { ignore, route } from '../rules/support.js';
import { count, insert, newPool } from '../support/database.js';
import { assertWarning, collectWarnings } from '../support/warnings.js';

const SAVEPOINTS = { BEGIN: 'SAVEPOINT test', COMMIT: 'RELEASE test', ROLLBACK: 'ROLLBACK TO test; RELEASE test' };

/** Returns a pool whose only connection is in a transaction, and replaces the given statements. */
async function wrappedPool(t, replacements = SAVEPOINTS) {
  class Client extends pg.Client {
    query(config, ...rest) {
      if (config.text) config.text = replacements[config.text] ?? config.text;
      return super.query(replacements[config] ?? config, ...rest);
    }
  }
  const pool = newPool({ Client, max: 1, idleTimeoutMillis: 0 });
  await pool.query('START TRANSACTION; SAVEPOINT test');
  t.after(() => pool.query('ABORT'));
  return pool;
}

const visible = async (pool, customer) =>
  (await pool.query('SELECT FROM orders WHERE customer = $1', [customer])).rowCount;

for (const framework of ['express', 'fastify', 'hono']) {
  test(`${framework}: a route succeeds and runs afterCommit at the release, and commits nothing`, async (t) => {
    const pool = await wrappedPool(t);
    const warnings = collectWarnings(t);
    let calls = 0;
    async function handler({ request, write, respond }) {
      await write('a');
      afterCommit(request, () => calls++);
      return respond(201);
    }
    const { send, customer, logged } = await route(framework, handler, { pool });
    const responses = [await send({ key: 'k' }), await send({ key: 'k' }), await send()];
    assert.deepEqual(
      responses.map(({ status, replayed }) => `${status} ${replayed}`),
      ['201 false', '201 true', '201 false'],
    );
    assert.deepEqual([calls, await visible(pool, customer), await count(customer), logged], [2, 2, 0, []]);
    assertWarning(warnings, /has turned BEGIN into SAVEPOINT/);
  });
}

for (const [kind, key] of Object.entries({ 'with a key': 'k', 'without a key': undefined })) {
  for (const [status, expected] of [
    [201, 500],
    [422, 422],
  ]) {
    test(`${status} after a failed statement gives ${expected} ${kind}, and keeps the test's rows`, async (t) => {
      const pool = await wrappedPool(t);
      let calls = 0;
      async function handler({ request, db, write, respond }) {
        await write('undone');
        afterCommit(request, () => calls++);
        await db.query('SELECT 1 / 0').catch(ignore);
        respond(status);
      }
      const { send, customer } = await route('express', handler, { pool });
      await pool.query(insert(customer, 'fixture'));
      assert.deepEqual([(await send({ key })).status, await visible(pool, customer), calls], [expected, 1, 0]);
    });
  }
}

test('RELEASE is no success for a request that began with a real BEGIN', async (t) => {
  const pool = await wrappedPool(t, { COMMIT: SAVEPOINTS.COMMIT });
  const { send } = await route('express', ({ write, respond }) => write('a').then(() => respond(201)), { pool });
  assert.equal((await send()).status, 500);
});

test("once fails after a failed statement, and keeps the test's rows", async (t) => {
  const pool = await wrappedPool(t);
  await pool.query(insert('caught'));
  const swallow = (tx) => tx.query(insert('caught')).then(() => tx.query('SELECT 1 / 0').catch(ignore));
  await assert.rejects(once(pool, 'caught', 'work:v1', 'k', {}, swallow), { code: '25P02' });
  assert.equal(await visible(pool, 'caught'), 1);
});

test('once, consume and attempt keep only the writes of callbacks that succeed, and commit nothing', async (t) => {
  const pool = await wrappedPool(t);
  await pool.query('SET idempotency.transactional_tests = on');
  const write = (tx) => tx.query(insert('functions')).then(() => 1);
  const fail = (tx) => write(tx).then(() => Promise.reject(new RangeError()));
  for (const call of [
    (fn) => once(pool, 's', 'work:v1', 'k', {}, fn),
    (fn) => consume(pool, 's', 'm', null, fn),
    (record) => attempt(pool, 's', 'mail:v1', record.name, {}, () => 1, { record }),
  ]) {
    await assert.rejects(call(fail), RangeError);
    await call(write);
    await call(write);
  }
  assert.deepEqual([await visible(pool, 'functions'), await count('functions')], [3, 0]);
});
