// Mistakes in a call of a core function that would leave its work undone without an error.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';
import { attempt, consume, once, Result } from 'pg-idempotency';
import { defer, lastValueFrom } from 'rxjs';
import { newPool } from './support/database.js';
import { assertWarning, collectWarnings } from './support/warnings.js';

const pool = newPool();
const CALLS = {
  once: (key, fn) => once(pool, randomUUID(), 'work:v1', key, {}, fn),
  consume: (key, fn) => consume(pool, randomUUID(), key, null, fn),
  attempt: (key, fn) => attempt(pool, randomUUID(), 'book:v1', key, {}, fn),
  record: (key, record) => attempt(pool, randomUUID(), 'book:v1', key, {}, () => 'paid', { record }),
};

for (const [name, argument] of Object.entries({ once: 'key', consume: 'messageId', attempt: 'key' })) {
  test(`${name}: a missing value at the end of the ${argument} is reported once`, async (t) => {
    const [warnings, fn] = [collectWarnings(t), t.mock.fn()];
    for (const key of ['undefined-1', 'nullable', 'x7QNaN', 42]) await CALLS[name](key, fn);
    assertWarning(warnings);
    for (const value of [undefined, null, NaN, 'None']) {
      for (const key of [`invoice-${value}`, String(value)]) await CALLS[name](key, fn);
      assertWarning(warnings.splice(0), new RegExp(`^${argument} ends in ${value},`));
    }
    assert.equal(fn.mock.callCount(), 12);
  });
}

test('an ID that is the number NaN is reported', async (t) => {
  const warnings = collectWarnings(t);
  await CALLS.consume(NaN, () => {});
  assertWarning(warnings, /^messageId ends in NaN/);
});

test('a scope or subscriber may end in null', async (t) => {
  const warnings = collectWarnings(t);
  await once(pool, 'tenant-null', 'work:v1', 'k', {}, () => {});
  await consume(pool, 'to-null', 'm', null, () => {});
  assertWarning(warnings);
});

const request = () => defer(async () => 'sent');

for (const [name, call] of Object.entries(CALLS)) {
  for (const [what, fn, warning] of [
    ['an error', async () => new Error('secret'), /returned an error(?!.*secret)/],
    ["another realm's error", () => runInNewContext('new Error()'), /returned an error/],
    ['an Observable', request, /returned an Observable.*lastValueFrom/],
    ['an Observable in a Result', () => new Result(request()), /returned an Observable/],
    ['the value of an Observable', () => lastValueFrom(request())],
    ['an error as a refusal', () => new Result(new Error(), { httpStatus: 422, refused: true })],
  ]) {
    test(`${name}: ${what} is ${warning ? 'reported once' : 'not reported'}`, async (t) => {
      const warnings = collectWarnings(t);
      for (const key of ['a', 'b']) assert(await call(key, fn));
      assertWarning(warnings, warning);
    });
  }
}
