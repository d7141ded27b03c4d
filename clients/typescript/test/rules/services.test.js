// Wherever the package runs a service in its transaction, the service behaves as it does unprotected, or it is rejected
// with nothing written, or the package warns, or the manual lists the difference.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { describe, test } from 'node:test';
import { insert, items } from '../support/database.js';
import { assertWarning, collectWarnings } from '../support/warnings.js';
import { PLACES, unprotected } from './places.js';
import { SERVICES } from './services.js';
import { wrapper as pool } from './support.js';

/** Matches an error's SQLSTATE or message, or those of its cause. */
const matches = (pattern) => (error) =>
  [error, error.cause].some((each) => each && pattern.test(`${each.code} ${each.message}`));

async function checkSuccess(place, run, { rows }) {
  const customer = randomUUID();
  const deliver = await place(pool, customer, (tx) => run({ tx, pool, customer }));
  await deliver();
  assert.deepEqual(await items(customer), rows, 'after a success');
}

/** The first delivery fails at its COMMIT, so the service's result reaches the package unchanged. */
async function checkRetry(place, run, { rows, afterFailure = [] }) {
  const customer = randomUUID();
  let runs = 0;
  const deliver = await place(pool, customer, (tx) => {
    if (++runs === 1) void tx.query(insert(randomUUID(), 'commit fails'));
    return run({ tx, pool, customer });
  });
  await assert.rejects(deliver());
  assert.deepEqual(await items(customer), afterFailure, 'after a failure');
  for (const delivery of ['the retry', 'a duplicate']) {
    await deliver();
    assert.deepEqual([runs, await items(customer)], [2, [...afterFailure, ...rows].sort()], `after ${delivery}`);
  }
}

async function checkRejection(place, run, { error }) {
  const customer = randomUUID();
  const deliver = await place(pool, customer, (tx) => run({ tx, pool, customer }));
  for (const delivery of ['the first delivery', 'the retry']) {
    await assert.rejects(deliver(), matches(error));
    assert.deepEqual(await items(customer), [], `after ${delivery}`);
  }
}

for (const [name, { run, rows, differences = [] }] of Object.entries(SERVICES)) {
  describe(`a service that ${name}`, () => {
    test('unprotected', () => checkSuccess(unprotected, run, { rows }));

    for (const [where, place] of Object.entries(PLACES)) {
      const difference = differences.find(({ places }) => places.includes(where));
      test(difference ? `${where}: differs, see ${difference.manual}` : `${where}: the same`, async (t) => {
        assert(!difference || difference.manual, 'the manual must list each difference');
        const expected = { rows, ...difference };
        const warnings = collectWarnings(t);
        const checks = expected.error ? [checkRejection] : [checkSuccess, checkRetry];
        for (const check of checks) await check(place, run, expected);
        // Before JSON.stringify fails on a query of Drizzle 1.0, it finds a Map in it.
        const others = expected.error ? warnings.filter((message) => !/JSON stores as/.test(message)) : warnings;
        assertWarning(others, expected.warning);
      });
    }
  });
}
