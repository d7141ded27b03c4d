// The driver objects, the shared models and the refusal of docs/typescript.md, as the page has them.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { attempt, consume, once, Result } from 'pg-idempotency';
import { connection, count, insert, newPool } from '../support/database.js';
import { codeBlock, runCode } from '../support/manual.js';
import { openLibraries } from './objects.js';

const { drivers, models } = await openLibraries(connection);
const WRITES = {
  kyselyDriver: (tx, customer) => tx.insertInto('orders').values({ customer, item: '' }).execute(),
  knexDriver: (tx, customer) => tx('orders').insert({ customer, item: '' }),
  typeormDriver: (tx, customer) => tx.query(insert(customer)),
  sequelizeDriver: (transaction, customer) => models.Order.create({ customer, item: '' }, { transaction }),
  postgresJsDriver: (tx, customer) => tx.unsafe(insert(customer)),
};

async function checkDriver(driver, insert) {
  const customer = randomUUID();
  const run = (fn) => once(driver, customer, 'order:v1', 'k', { item: 'lamp' }, fn);
  await assert.rejects(
    run((tx) => insert(tx, customer).then(() => Promise.reject(new RangeError()))),
    RangeError,
  );
  for (const replayed of [false, true]) {
    const outcome = await run((tx) => insert(tx, customer).then(() => ({ id: 7 })));
    assert.deepEqual(outcome, { state: 'completed', replayed, response: { id: 7 }, httpStatus: 200 });
  }
  await assert.rejects(once(driver, customer, 'order:v1', 'k', {}, assert.fail), { name: 'RequestMismatchError' });

  const write = (tx) => insert(tx, customer);
  for (const isFirst of [true, false]) {
    assert.equal(await consume(driver, customer, 'm', null, write), isFirst);
    const { replayed } = await attempt(driver, customer, 'charge:v1', 'k', {}, () => 'paid', { record: write });
    assert.equal(replayed, !isFirst);
  }
  assert.equal(await count(customer), 3);
}

for (const [name, driver] of Object.entries(drivers)) test(name, () => checkDriver(driver, WRITES[name]));

for (const example of codeBlock('Shared models').split('\n\n')) {
  test(`the shared model of ${/\w+/.exec(example)} writes in the callback's transaction`, async () => {
    const customer = randomUUID();
    const deliver = (consume) =>
      runCode(example, { ...drivers, ...models, consume, messageId: customer, order: { customer, item: '' } });
    const failAfter = (fn) => async (tx) => {
      await fn(tx);
      throw new RangeError();
    };
    await assert.rejects(
      deliver((...args) => consume(...args.slice(0, -1), failAfter(args.at(-1)))),
      RangeError,
    );
    assert.equal(await count(customer), 0);
    await deliver(consume);
    await deliver(consume);
    assert.equal(await count(customer), 1);
  });
}

test('a refusal is replayed, even if the item is then in stock', async () => {
  const variables = { once, Result, pool: newPool(), customer: 'ada', key: 'k', order: {}, createOrder: assert.fail };
  for (const replayed of [false, true]) {
    const outcome = await runCode(`${codeBlock('Refusals')}return outcome;`, {
      ...variables,
      isInStock: () => replayed,
    });
    assert.deepEqual(outcome, { state: 'refused', replayed, response: { error: 'sold out' }, httpStatus: 422 });
  }
});
