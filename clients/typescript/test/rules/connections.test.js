// What a request leaves on its connection must neither commit without the key nor reach the next request.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { consume, transactionOf } from 'pg-idempotency';
import { idempotency } from 'pg-idempotency/fetch';
import { admin, insert, items, newPool } from '../support/database.js';

const ignore = () => {};

/** Runs a handler that ends with this status, and returns its pool of one connection. */
async function post(status, work, pool = newPool({ max: 1 })) {
  const handler = idempotency({ pool, mode: 'transaction', scope: () => randomUUID(), log: ignore })((request) =>
    work(transactionOf(request)).then(() => new Response('', { status })),
  );
  await handler(new Request('http://127.0.0.1/', { method: 'POST', headers: { 'idempotency-key': 'k' } }));
  return pool;
}

/** Waits until the request has given up its connection, and returns whether the pool has kept it. */
async function isReused(status, work) {
  const backendOf = async (db) => (await db.query('SELECT pg_backend_pid() AS pid')).rows[0].pid;
  let backend;
  const pool = await post(status, async (db) => {
    backend = await backendOf(db);
    await work(db);
  });
  const client = await pool.connect();
  client.release();
  return client.processID === backend;
}

test('a connection is reused after the handler has released its client', async () => {
  assert(await isReused(500, async (db) => (await db.connect()).release()));
});

test('a connection is closed if the handler has destroyed its client', async () => {
  assert(!(await isReused(201, async (db) => (await db.connect()).release(true))));
});

test('a connection is closed if a failed handler still holds its client', async () => {
  assert(!(await isReused(500, (db) => db.connect())));
});

test('a connection is closed if a running query has prevented the ROLLBACK', async (t) => {
  const blocker = await admin.connect();
  t.after(() => blocker.release(true));
  await blocker.query('SELECT pg_advisory_lock(1)');
  assert(!(await isReused(500, async (db) => void db.query('SELECT pg_advisory_xact_lock(1)').catch(ignore))));
});

test('a query that is still queued when its callback fails is rejected', async () => {
  let queued;
  const fail = (tx) => {
    tx.query('SELECT 1').catch(ignore);
    queued = Promise.allSettled([tx.query('SELECT 2')]);
    throw new Error('failed');
  };
  await assert.rejects(consume(newPool(), randomUUID(), 'm', null, fail), /failed/);
  assert.equal((await queued)[0].status, 'rejected');
});

test('no write follows a COMMIT that only the server has recognized', async () => {
  const customer = randomUUID();
  const pool = newPool({ max: 1 });
  await pool.query({ name: 'finish', text: 'COMMIT' });
  const work = async (db) => {
    await assert.rejects(db.query({ name: 'finish' }), { code: '55000' });
    await db.query(insert(customer)).catch(ignore);
  };
  await post(201, work, pool);
  assert.deepEqual(await items(customer), []);
});
