// Applications that rename the columns of every result.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import camelCase from 'pg-camelcase';
import postgres from 'postgres';
import { attempt, consume, once } from 'pg-idempotency';
import { recoverAttempts, RUN_AGAIN } from 'pg-idempotency/http';
import { created, intercepting, newScope, pool, route } from './attempt/support.js';
import { atEnd, connection } from './support/database.js';

camelCase.inject(pg);

/** A pool whose wrapper of `query` sends no batches, and renames columns. */
const renaming = (rename, convert = (value) => value) =>
  intercepting(async (text, run) => {
    if (typeof text !== 'string') throw new TypeError('only text is supported');
    const result = await run();
    const map = (row) =>
      Object.fromEntries(
        Object.entries(row)
          .map(([name, value]) => [rename(name), convert(value)])
          .reverse(),
      );
    return Object.assign(result, { rows: result.rows?.map(map) });
  });

function postgresJs(transform) {
  const sql = postgres({ ...connection, transform });
  atEnd(() => sql.end());
  return { transaction: (work) => sql.begin((tx) => work(tx, (text, values) => tx.unsafe(text, values))) };
}

const POOLS = { 'pg-camelcase': pool, 'upper case': renaming((name) => name.toUpperCase()) };
const DRIVERS = Object.fromEntries(
  ['camel', 'pascal', 'kebab'].map((name) => [`postgres.${name}`, postgresJs(postgres[name])]),
);

for (const [kind, mapped] of Object.entries(POOLS)) {
  test(`${kind}: routes keep the provider key, and replay`, async () => {
    const handler = ({ number }) => (number === 1 ? new Response('', { status: 502 }) : created());
    const { send, attempts } = route(handler, { pool: mapped, operation: 'charge:v1' });
    for (const status of [502, 201, 201]) assert.equal((await send()).status, status);
    assert.match(attempts[0].providerKey, /^[\w-]{16,}$/);
    assert.deepEqual(
      [attempts[1].providerKey, attempts[1].mayHaveActed, attempts.length],
      [attempts[0].providerKey, true, 2],
    );

    const inTransaction = route(created, { pool: mapped, mode: 'transaction', unusedTransaction: 'ignore' });
    for (let sent = 0; sent < 2; sent++) await inTransaction.send();
    assert.deepEqual(inTransaction.outcomes(), ['executed', 'replayed']);
  });
}

for (const [kind, database] of Object.entries({ ...POOLS, ...DRIVERS })) {
  test(`${kind}: the core functions and recovery read their results`, async () => {
    const [scope, operation] = [randomUUID(), `op-${randomUUID()}:v1`];
    for (const replayed of [false, true]) {
      const outcome = await once(database, scope, 'work:v1', 'k', {}, () => ({ order_id: 7 }));
      assert.deepEqual(outcome, { state: 'completed', replayed, response: { order_id: 7 }, httpStatus: 200 });
      assert.equal(await consume(database, scope, 'm', {}, () => {}), !replayed);
    }
    const keys = [];
    const call = (fn) =>
      attempt(database, scope, operation, 'k', {}, ({ providerKey }) => (keys.push(providerKey), fn()));
    await assert.rejects(
      call(() => Promise.reject(new RangeError())),
      RangeError,
    );
    await sleep(5); // The run must be older than the limit.
    const decide = ({ providerKey }) => (keys.push(providerKey), RUN_AGAIN);
    assert.equal((await recoverAttempts(database, operation, decide, 2, { attemptTimeoutMs: 1 })).runAgain, 1);
    await call(() =>
      assert.rejects(
        attempt(DRIVERS[kind] ?? pool, scope, operation, 'k', {}, assert.fail),
        ({ retryAfterMs }) => retryAfterMs > 0,
      ),
    );
    assert.match(keys[0], /^[\w-]{16,}$/);
    assert.deepEqual(keys, Array(3).fill(keys[0]));
  });
}

test('a NULL that becomes undefined is still NULL', async () => {
  const mapped = renaming(String, (value) => value ?? undefined);
  const { send, outcomes } = route(() => new Response('', { status: 402 }), { pool: mapped });
  for (let sent = 0; sent < 2; sent++) await send();
  assert.deepEqual(outcomes(), ['executed', 'replayed']);
});

test('with any other mapping, nothing runs, and the key stays free', async () => {
  const prefixed = renaming((name) => `c_${name}`);
  const { send, attempts, reaches } = route(created, { pool: prefixed });
  assert.deepEqual([(await send()).reason, attempts], ['configuration', []]);
  await reaches('released');

  const { scope, state } = newScope({ operation: 'book:v1' });
  const unreadable = { name: 'ConfigurationError', message: /lacks the column/ };
  await assert.rejects(attempt(prefixed, scope, 'book:v1', 'k', {}, assert.fail), unreadable);
  await assert.rejects(consume(prefixed, scope, 'm', {}, assert.fail), unreadable);
  assert.deepEqual([await state(), await consume(pool, scope, 'm', {}, () => {})], [undefined, true]);
});
