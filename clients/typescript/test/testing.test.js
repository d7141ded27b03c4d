// The helpers for an application's tests.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { drizzle } from 'drizzle-orm/node-postgres';
import { attempt, consume, once, setRetention } from 'pg-idempotency';
import { fromDrizzle } from 'pg-idempotency/drizzle';
import { reset } from 'pg-idempotency/testing';
import { newPool, select } from './support/database.js';

const pool = newPool();
const id = randomUUID();
const done = () => 1;
/** Delivers the same message each time, which records it. Returns whether it was new. */
const deliver = (schema) => consume(pool, 's', 'm', null, done, { schema });

test('reset deletes every kind of key, and keeps contracts and accounts', async () => {
  await setRetention(pool, 'work:v1', '7 days');
  await pool.query('INSERT INTO idempotency.account (account_id, balance) VALUES (1, 100)');
  for (const round of [1, 2]) {
    await once(pool, 's', 'work:v1', 'k', { round }, done);
    await assert.rejects(attempt(pool, 's', 'book:v1', 'k', { round }, assert.fail), assert.AssertionError);
    assert.equal(await deliver(), true);
    await pool.query("SELECT idempotency.debit_once(1, 'k', 10), idempotency.consume_once('s', $1, 1, 1)", [id]);
    assert.equal(await select("SELECT idempotency.accept_position('s', 'p', 1)"), true);
    await reset(pool);
    assert.equal(await select('SELECT count(*)::int FROM idempotency.idempotency_attempt_history'), 0);
  }
  assert.equal(await select('SELECT balance::int FROM idempotency.account'), 82);
  const retention = "SELECT retention::text FROM idempotency.operation_contract WHERE operation = 'work:v1'";
  assert.equal(await select(retention), '7 days');
});

test('reset installs a missing schema, and leaves the others alone', async () => {
  const schema = 'Test "$1"';
  await deliver();
  for (const database of [fromDrizzle(drizzle({ client: pool })), pool]) {
    await reset(database, { schema });
    assert.equal(await deliver(schema), true, 'the named schema is empty');
    assert.equal(await deliver(), false, 'the default schema keeps its record');
  }
});

test('reset joins an open transaction', async () => {
  await deliver();
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    await reset(client);
    // The record had no body, so a delivery with one would be rejected if the record still existed.
    const isNew = await consume(client, 's', 'm', { other: 1 }, done);
    assert.equal(isNew, true, 'the transaction sees no record');
    await client.query('ROLLBACK');
  } finally {
    client.release();
  }
  assert.equal(await deliver(), false, 'the rollback has restored the record');
});
