// A burst of requests must not delay the statements of those that are running.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Turns } from '../../dist/attempt/turns.js';
import { until } from '../support/database.js';
import { created, gate, intercepting, route } from './support.js';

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

test('a task whose turn does not come is rejected, and does not keep a place', async () => {
  const [turns, first] = [new Turns(1, 1), gate()];
  const running = turns.run(() => first);
  await assert.rejects(turns.run(assert.fail), { name: 'UnavailableError' });
  first.open();
  await running;
  assert.equal(await turns.run(async () => 'done'), 'done');
});
