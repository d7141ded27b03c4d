// A handler's session-level advisory lock is reported once per process, and is neither rejected nor prolonged.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { once } from 'pg-idempotency';
import { takesSessionLock } from '../../dist/database/sql-text/access.js';
import { select } from '../support/database.js';
import { pool, route, wrapper } from './support.js';

test('the four functions are recognized', () => {
  for (const text of [
    'SELECT pg_advisory_lock($1)',
    'SELECT 1; SELECT PG_TRY_ADVISORY_LOCK (1, 2)',
    'SELECT pg_catalog."pg_advisory_lock_shared"(7)',
    'DELETE FROM orders WHERE pg_try_advisory_lock_shared(id)',
  ]) {
    assert(takesSessionLock(text), text);
  }
  for (const text of [
    'SELECT pg_advisory_xact_lock(7), pg_try_advisory_xact_lock_shared(7), pg_advisory_unlock(7)',
    "SELECT 'pg_advisory_lock(7)' AS pg_advisory_lock -- pg_advisory_lock(7)",
  ]) {
    assert(!takesSessionLock(text), text);
  }
});

test("only the first lock in a request's transaction is reported", async () => {
  const lockAndUnlock = (db) => db.query({ text: 'SELECT pg_advisory_lock(7); SELECT pg_advisory_unlock(7)' });
  const handler = async ({ db, respond }) => {
    await lockAndUnlock(db);
    respond(201, await select('SELECT pg_try_advisory_xact_lock(7)'));
  };
  const [first, second] = [await route('express', handler, { pool: wrapper }), await route('fastify', handler)];
  await once(pool, 'ada', 'work:v1', 'k', {}, async (tx) => void (await lockAndUnlock(tx)));
  assert.deepEqual([(await first.send()).status, first.logged], [201, []]);

  for (const { send } of [first, second]) {
    for (const key of ['a', 'b']) assert.equal((await send({ key })).body, 'true');
  }
  assert.deepEqual([first.logged.length, second.logged.length], [1, 0]);
  assert.match(first.logged[0].message, /^POST \/orders: .*pg_advisory_xact_lock/);
});
