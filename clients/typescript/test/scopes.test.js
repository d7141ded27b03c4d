// Different users must never get the same scope.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { created, route } from './attempt/support.js';

// Number(undefined) is NaN for every user, and several IDs round to the same large number.
for (const value of [NaN, Infinity, 2 ** 53, 1.5, { id: 1 }, true]) {
  test(`${inspect(value)} is not a scope`, async () => {
    const { send, attempts } = route(created, { scope: () => value });
    const { reason } = await send();
    assert.deepEqual({ reason, runs: attempts.length }, { reason: 'configuration', runs: 0 });
  });
}
