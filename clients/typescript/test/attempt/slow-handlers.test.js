// The lease and the response of a handler that takes its time.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { idempotency } from 'pg-idempotency/fetch';
import { until } from '../support/database.js';
import { created, gate, intercepting, newScope, route } from './support.js';

test('renewals continue after one has failed, and after one has succeeded', async () => {
  let renewals = 0;
  const pool = intercepting((text, send) =>
    /renew_attempt/.test(text) && ++renewals === 1 ? Promise.reject(new Error('the renewal failed')) : send(),
  );
  const end = gate();
  const { send, state } = route(() => end.then(created), { pool, leaseMs: 300 });
  const response = send();
  await until(() => renewals >= 3).finally(end.open);
  await response;
  assert.equal(await state(), 'completed');
});

test('a stream that has begun to reach its client ends only after it is stored', async () => {
  const [storing, mayStore] = [gate(), gate()];
  const pool = intercepting((text, send) =>
    /complete_attempt/.test(text) ? (storing.open(), mayStore.then(send)) : send(),
  );
  const { readable, writable } = new TransformStream();
  const handler = idempotency(newScope({ pool }).options)(() => new Response(readable));
  const request = new Request('http://127.0.0.1/', { method: 'POST', headers: { 'idempotency-key': 'k' } });
  const ended = (await handler(request)).text().then(() => 'ended');
  await writable.close();
  await storing;
  assert.equal(await Promise.race([ended, nextTurn('open')]).finally(mayStore.open), 'open');
  await ended;
});
