// A burst of requests must not delay the statements of those that are running.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { attempt } from 'pg-idempotency';
import { inTurn } from '../../dist/database/turns.js';
import { until } from '../support/database.js';
import { created, gate, intercepting, newScope, route } from './support.js';

test('a lease is renewed while a burst of replays waits for the database', async () => {
  const [database, handler] = [gate(), gate()];
  let isBurst = false;
  const pool = intercepting((statement, send) =>
    isBurst && (statement.text ?? statement).includes('begin_attempt') ? database.then(send) : send(),
  );
  const running = route(() => handler.then(created), { pool, leaseMs: 300 });
  const finished = route(created, { pool });
  await finished.send();
  const response = running.send();
  await until(() => running.attempts.length);
  isBurst = true;
  const replays = Array.from({ length: 8 }, () => finished.send());
  try {
    // The first renewal may have preceded the burst.
    for (let count = 0; count < 2; count++) await running.renews();
  } finally {
    database.open();
    handler.open();
  }
  for (const each of [response, ...replays]) assert.equal((await each).status, 201);
});

test('attempt() renews its lease while a burst of other calls waits for the database', async () => {
  const [database, provider] = [gate(), gate()];
  let isBurst = false;
  // The text of a batch is that of its BEGIN, so each claim waits at its COMMIT. A renewal has COMMIT in its batch.
  const pool = intercepting((statement, send) => (isBurst && statement === 'COMMIT' ? database.then(send) : send()));
  const running = newScope({ operation: 'book:v1' });
  const book = (key, fn) => attempt(pool, running.scope, 'book:v1', key, {}, fn, { leaseMs: 300 });
  const calls = [book('k', () => provider)];
  await until(running.state);
  isBurst = true;
  for (let key = 0; key < 12; key++) calls.push(book(String(key), () => 'booked'));
  try {
    for (let count = 0; count < 2; count++) await running.renews();
  } finally {
    database.open();
    provider.open();
  }
  await Promise.all(calls);
});

test('a task whose turn does not come is rejected, and does not keep a place', async () => {
  const [pool, first] = [{ options: { max: 2 } }, gate()];
  const running = inTurn(pool, 1, () => first);
  await assert.rejects(inTurn(pool, 1, assert.fail), { name: 'UnavailableError' });
  first.open();
  await running;
  assert.equal(await inTurn(pool, 1, async () => 'done'), 'done');
});

test("a burst leaves few calls in the queue of a driver's pool, but can use all of its connections", async () => {
  const [connections, statements] = [gate(), gate()];
  let [waiting, running] = [0, 0];
  const driver = {
    async transaction(work) {
      waiting++;
      await connections;
      return work({}, () => (running++, statements.then(() => Promise.reject(new Error('stopped')))));
    },
  };
  const calls = Promise.allSettled(Array.from({ length: 100 }, () => attempt(driver, 'ada', 'o', 'k', {}, () => 1)));
  await until(() => waiting);
  const queued = waiting;
  connections.open();
  await until(() => running === 100);
  statements.open();
  await calls;
  assert.equal(queued, 32);
});
