// The core functions on proxies of a Prisma client, which applications and test libraries use to share a transaction.
import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { test } from 'node:test';
import { PrismaPg } from '@prisma/adapter-pg';
import { attempt } from 'pg-idempotency';
import { count, newPool, until } from '../support/database.js';
import { PrismaClient } from './prisma/client/index.js';
import { fixture, prisma, PROCESSED, transactionOptions } from './prisma/support.js';

/** A proxy that looks like `client`, and forwards to the transaction that `current` returns, if any. */
const forwarding = (client, current, $transaction) =>
  new Proxy(client, {
    get: (_, name) => (name === '$transaction' ? $transaction : (current()?.[name] ?? client[name])),
  });

/** An application's proxy, which keeps the transaction in the asynchronous context. `nest` runs the inner ones. */
function ambient(client, nest) {
  const storage = new AsyncLocalStorage();
  const current = () => storage.getStore();
  return forwarding(client, current, (work, options) => {
    const run = (tx) => storage.run(tx, work, tx);
    return current() ? nest(current(), run) : client.$transaction(run, options);
  });
}

const join = (tx, work) => work(tx);
const nest = (tx, work) => tx.$transaction(work);
/** A proxy that always forwards to one transaction. */
const bound = (client, tx, run) =>
  forwarding(
    client,
    () => tx,
    (work) => run(tx, work),
  );
const inside = (proxy, call) => proxy.$transaction(() => call(proxy));

for (const [kind, callOn] of Object.entries({
  client: (client, call) => call(client),
  'ambient proxy': (client, call) => call(ambient(client, nest)),
  'ambient proxy that nests': (client, call) => inside(ambient(client, nest), call),
  'ambient proxy that joins': (client, call) => inside(ambient(client, join), call),
  'bound proxy that joins': (client, call) => client.$transaction((tx) => call(bound(client, tx, join))),
})) {
  test(`${kind}: a nested transaction that returns during the rollback commits nothing`, async (t) => {
    const pool = newPool({ max: 1 });
    let resume;
    pool.on('connect', (client) => {
      const query = client.query.bind(client);
      client.query = (config, ...rest) => {
        if (config.text?.startsWith('ROLLBACK TO')) resume();
        return query(config, ...rest);
      };
    });
    const watched = new PrismaClient({ adapter: new PrismaPg(pool), transactionOptions });
    t.after(() => watched.$disconnect());
    const { customer, write, deliver } = fixture();
    let nested;
    async function fail(tx) {
      await write(tx);
      nested = tx.$transaction(() => new Promise((resolve) => (resume = resolve))).catch(() => {});
      await until(() => resume);
      throw new RangeError();
    }
    await assert.rejects(
      callOn(watched, (db) => deliver(fail, db)),
      RangeError,
    );
    await nested;
    assert.equal(await count(customer), 0);
    assert.equal(await deliver(write, watched), PROCESSED);
    assert.equal(await count(customer), 1);
  });
}

for (const [kind, inTransaction] of Object.entries({
  ambient: (work, proxy = ambient(prisma, join)) => proxy.$transaction((tx) => work(tx, proxy)),
  bound: (work) => prisma.$transaction((tx) => work(tx, bound(prisma, tx, join))),
  // As if a branch of the callback had reacted to the abort at once.
  'eagerly recovering': (work) => {
    const recover = (tx, run) => run(tx).finally(() => tx.$executeRaw`ROLLBACK TO late`.catch(() => {}));
    return prisma.$transaction((tx) => work(tx, bound(prisma, tx, recover)));
  },
})) {
  test(`${kind} proxy that joins: nothing commits if a failed callback's savepoint is rolled back`, async () => {
    const { customer, writeAndFail, deliver } = fixture();
    const fail = (tx) => writeAndFail(tx).finally(() => tx.$executeRaw`SAVEPOINT late`);
    await inTransaction(async (tx, proxy) => {
      await assert.rejects(deliver(fail, proxy), RangeError);
      await tx.$executeRaw`ROLLBACK TO late`.catch(() => {});
    });
    assert.equal(await count(customer), 0);
  });
}

/** Runs `work` as a test library's `$transaction` does. */
async function inSavepoint(tx, work) {
  await tx.$executeRaw`SAVEPOINT test`;
  return work(tx).catch((error) => tx.$executeRaw`ROLLBACK TO test`.then(() => Promise.reject(error)));
}

test("a failed callback keeps the transaction to which a test's proxy forwards", async () => {
  const { customer, write, writeAndFail, run, deliver } = fixture();
  const send = (record, db) => attempt(db, customer, 'mail:v1', record.name, {}, () => '', { record });
  const rolledBack = prisma.$transaction(async (tx) => {
    await tx.$executeRaw`SET LOCAL idempotency.transactional_tests = on`;
    const proxy = bound(prisma, tx, inSavepoint);
    await write(proxy);
    const [ownWrites, calls] = [1, [run, deliver, send]];
    for (const call of calls) {
      await assert.rejects(call(writeAndFail, proxy), RangeError);
      await call(write, proxy);
    }
    assert.equal(await proxy.orders.count({ where: { customer } }), ownWrites + calls.length);
    throw new Error('the test has ended');
  });
  await assert.rejects(rolledBack, { message: 'the test has ended' });
  assert.equal(await count(customer), 0);
});

test('a proxy that retries the failed callback commits the second run', async () => {
  const { customer, write, writeAndFail, deliver } = fixture();
  const runs = [writeAndFail, write];
  const retrying = (tx, work) => inSavepoint(tx, work).catch(() => inSavepoint(tx, work));
  await prisma.$transaction((tx) => deliver((db) => runs.shift()(db), bound(prisma, tx, retrying)));
  assert.equal(await count(customer), 1);
});

test("without Prisma's private symbols, a failed callback ends the transaction of a test's proxy", async () => {
  const { customer, writeAndFail, deliver } = fixture();
  const get = (target, name) => (typeof name === 'symbol' ? assert.fail('only strings') : target[name]);
  await prisma.$transaction(async (tx) => {
    await assert.rejects(deliver(writeAndFail, new Proxy(bound(prisma, tx, inSavepoint), { get })), /3B001/);
  });
  assert.equal(await count(customer), 0);
});
