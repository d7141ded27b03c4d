// Neon's HTTP client has a method `transaction`, but it only sends a list of statements.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { neon, neonConfig } from '@neondatabase/serverless';
import { attempt, consume, once, setRetention } from 'pg-idempotency';

neonConfig.fetchFunction = () => assert.fail('a request was sent');
const sql = neon('postgresql://user:unused@localhost/db');

for (const [name, call] of Object.entries({
  once: () => once(sql, 'ada', 'order:v1', 'k', {}, assert.fail),
  consume: () => consume(sql, 'shop', 'm', null, assert.fail),
  attempt: () => attempt(sql, 'ada', 'charge:v1', 'k', {}, assert.fail),
  setRetention: () => setRetention(sql, 'order:v1', '7 days'),
})) {
  test(`${name} rejects the client, and leaves no unhandled rejection`, async () => {
    await assert.rejects(call, { name: 'TypeError', message: /a driver needs interactive transactions/ });
    await nextTurn(); // The test runner fails the test for an unhandled rejection.
  });
}

test('a driver that omits the query function in a callback gets a rejection, and not an exception', async () => {
  const transaction = (work) => new Promise((resolve, reject) => setImmediate(() => work({}).then(resolve, reject)));
  await assert.rejects(consume({ transaction }, 'shop', 'm', null, assert.fail), /passes no query function/);
});
