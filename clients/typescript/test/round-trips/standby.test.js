// With a synchronous standby, a replay of the SQL edition writes WAL, and is durable only after its COMMIT.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { before, describe, test } from 'node:test';
import { attempt, consume, once } from 'pg-idempotency';
import { idempotency } from 'pg-idempotency/fetch';
import { admin } from '../support/database.js';
import { startProxy } from './proxy.js';

const request = (mode) => async (pool, scope) => {
  const options = { pool, attemptPool: pool, mode, scope: () => scope, unusedTransaction: 'ignore', log() {} };
  const init = { method: 'POST', headers: { 'idempotency-key': 'k' } };
  const response = await idempotency(options)(() => new Response())(new Request('http://127.0.0.1/', init));
  if (!response.ok) throw new Error(`status ${response.status}`);
};

/** Each call, and the round trips of its replay. */
const CALLS = {
  'transaction mode': [request('transaction'), ['BEGIN reserve_request SAVEPOINT', 'COMMIT']],
  'attempt mode': [request('attempt'), ['begin_attempt']],
  once: [(pool, scope) => once(pool, scope, 'work:v1', 'k', {}, () => 1), ['BEGIN reserve_request', 'COMMIT']],
  consume: [(pool, scope) => consume(pool, scope, 'm', {}, () => {}), ['BEGIN accept_message', 'COMMIT']],
  attempt: [(pool, scope) => attempt(pool, scope, 'book:v1', 'k', {}, () => 1), ['BEGIN begin_attempt', 'COMMIT']],
};

describe('a replay that has written WAL', { skip: process.env.EDITION === 'extension' }, () => {
  // synchronous_standby_names would also block the other tests on this server.
  before(() =>
    admin.query(`
      CREATE OR REPLACE FUNCTION idempotency.idempotency_await_standbys(is_attempt bool DEFAULT false) RETURNS text
      LANGUAGE sql RETURN idempotency.idempotency_write_wal()`),
  );

  for (const [name, [call, trips]] of Object.entries(CALLS)) {
    test(`${name}: fails if its commit is not confirmed`, async () => {
      const [proxy, scope] = [await startProxy(), randomUUID()];
      await call(proxy.pool, scope);
      await proxy.take();
      await call(proxy.pool, scope);
      assert.deepEqual(await proxy.take(), trips);
      proxy.intercept = (trip, socket) => trip === trips.at(-1) && socket.destroy();
      await assert.rejects(call(proxy.pool, scope), /status 503|connection|unavailable/i);
    });
  }
});
