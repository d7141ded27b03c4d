// drainAttempts. The conformance tests stop real processes with it.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { attempt, drainAttempts } from 'pg-idempotency';
import { newPool, until } from '../support/database.js';
import { created, cut, gate, intercepting, newScope, pool, route } from './support.js';

test('it waits for routes and for attempt(), including those that begin meanwhile', async () => {
  const [end, core] = [gate(), newScope({ operation: 'book:v1' })];
  const { send, attempts, state } = route(() => end.then(created));
  const sent = send().then(() => attempt(pool, core.scope, 'book:v1', 'k', {}, () => 1));
  await until(() => attempts.length);
  const drained = drainAttempts(Infinity);
  end.open();
  assert.equal(await drained, 0);
  assert.deepEqual([await state(), await core.state()], ['completed', 'completed']);
  await sent;
});

test('at the limit, it counts and logs an outcome that is still being recorded', async () => {
  let isDown = true;
  const failing = intercepting((text, run, client) => (isDown && text.includes('complete') ? cut(client) : run()));
  const { send, state, reasons, outcomes } = route(created, { pool: failing, leaseMs: 3000 });
  await send();
  for (const limit of [20, 0, -1]) assert.equal(await drainAttempts(limit), 1);
  assert.deepEqual(reasons(), ['still running at the limit of drainAttempts']);
  isDown = false;
  assert.deepEqual([await drainAttempts(120_000), await state(), outcomes()], [0, 'completed', ['executed']]);
});

test('nothing remains of requests that did not run, or of a handler that has timed out', async () => {
  const { send, events } = route(gate, { attemptTimeoutMs: 1 });
  void send();
  await until(() => events.length);
  assert.equal((await send()).reason, 'outcome_unknown');
  await route(created, { pool: newPool({ database: 'missing' }) }).send();
  await assert.rejects(attempt(pool, '', 'book:v1', 'k', {}, assert.fail));
  assert.equal(await drainAttempts(0), 0);
});

test('a request that arrives after the pool has ended gets 503, and its key stays free', async () => {
  const ended = newPool();
  const { send, state } = route(() => ended.query('SELECT').then(created), { pool: ended });
  await ended.end();
  assert.deepEqual([(await send()).reason, await state()], ['unavailable', undefined]);
});
