// The core functions on a Prisma client.
import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { spawnSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { PrismaPg } from '@prisma/adapter-pg';
import { attempt, consume, once, purge, setRetention } from 'pg-idempotency';
import { problem } from 'pg-idempotency/http';
import { reset } from 'pg-idempotency/testing';
import { admin, atEnd, connection, count, items, newPool, select, until } from '../support/database.js';
import { Prisma, PrismaClient } from './prisma/client/index.js';

// The schema has a model named Transaction, so the client has a member with the name of a Driver's method.
const transactionOptions = { maxWait: 60_000, timeout: 60_000 };
const prisma = new PrismaClient({ adapter: new PrismaPg(connection), transactionOptions });
atEnd(() => prisma.$disconnect());

const never = () => assert.fail('the callback must not run');
const sessions = (condition) =>
  select(`SELECT count(*)::int FROM pg_stat_activity WHERE datname = current_database() AND ${condition}`);

const waiters = () => sessions("wait_event_type = 'Lock'");

/** Blocks the queries on `orders` until `work` has settled. */
async function whileLocked(work) {
  const client = await admin.connect();
  try {
    await client.query('BEGIN; LOCK orders');
    await work();
  } finally {
    await client.query('COMMIT').finally(() => client.release());
  }
}

function fixture() {
  const customer = randomUUID();
  const write = (tx, item = '') => tx.orders.create({ data: { customer, item } });
  return {
    customer,
    write,
    // Prisma sends a SELECT, and then an INSERT.
    upsert: (tx) => tx.orders.upsert({ where: { id: -1 }, create: { customer, item: '' }, update: {} }),
    writeAndFail: (tx) => write(tx).then(() => Promise.reject(new RangeError())),
    run: (fn, db = prisma, options = {}) => once(db, customer, 'order:v1', 'k', { item: 'lamp' }, fn, options),
    deliver: (fn, db = prisma, options = {}) => consume(db, customer, 'm', { item: 'lamp' }, fn, options),
  };
}

for (const [kind, db] of Object.entries({ client: prisma, 'extended client': prisma.$extends({}) })) {
  test(`${kind}: a failed callback frees the key, and a retry replays`, async () => {
    const { customer, write, writeAndFail, run, deliver } = fixture();
    await assert.rejects(run(writeAndFail, db), RangeError);
    await assert.rejects(deliver(writeAndFail, db), RangeError);
    assert.equal(await count(customer), 0);
    const first = await run(write, db);
    assert.deepEqual([first.replayed, first.response.customer], [false, customer]);
    assert.deepEqual(await run(never, db, { durableReplays: true }), { ...first, replayed: true });
    assert.deepEqual([await deliver(write, db), await deliver(never, db, { durableReplays: true })], [true, false]);
    assert.equal(await count(customer), 2);
  });
}

test('concurrent duplicates wait for the first call', async () => {
  const { customer, write, run, deliver } = fixture();
  async function writeWhenOthersWait(tx) {
    await until(async () => (await waiters()) === 2);
    return write(tx);
  }
  const thrice = (call) => Promise.all([1, 2, 3].map(() => call(writeWhenOthersWait)));
  assert.deepEqual((await thrice(deliver)).sort(), [false, false, true]);
  assert.deepEqual((await thrice(run)).map(({ replayed }) => replayed).sort(), [false, true, true]);
  assert.equal(await count(customer), 2);
});

test('errors are translated', async () => {
  const { customer, run, deliver } = fixture();
  const isInProgress = (call) => assert.rejects(call(never, prisma, { waitTimeoutMs: 0 }), { name: 'InProgressError' });
  await run(() => isInProgress(run));
  await deliver(() => isInProgress(deliver));
  await assert.rejects(consume(prisma, customer, 'm', {}, never), { name: 'RequestMismatchError' });
  await assert.rejects(once(prisma, customer, 'order:v1', 'k', { item: 'desk' }, never), (error) => {
    assert.deepEqual([error.name, problem(error).status], ['RequestMismatchError', 422]);
    assert.equal(error.message, 'idempotency key reused with different request');
    return /Differing paths: \/item/.test(error.cause.detail);
  });
  for (const id of ['', undefined]) {
    await assert.rejects(consume(prisma, customer, id, {}, never), { name: 'InvalidArgumentError' });
  }
  for (const schema of ['missing', 'public']) {
    await assert.rejects(run(never, prisma, { schema }), { name: 'ConfigurationError', message: /installSql/ });
  }
  await assert.rejects(consume(prisma, customer, 'nul', '\0', never), (error) => {
    return error instanceof Prisma.PrismaClientKnownRequestError && problem(error, () => {}).status === 400;
  });
});

test("the errors of Prisma's former query engine are translated", async () => {
  const message = 'ERROR: reused\nDETAIL: Reason: idempotency_request_mismatch. Differing paths: /a.\nHINT: Do not.';
  const error = Object.assign(new Error(), { code: 'P2010', meta: { code: '22023', message } });
  const client = { $transaction: (work) => work(client), $queryRawUnsafe: () => Promise.reject(error) };
  await assert.rejects(fixture().run(never, client), { name: 'RequestMismatchError', message: 'reused' });
});

test("the callback's database error passes through, and commits nothing even if it is caught", async () => {
  const { customer, write, run, deliver } = fixture();
  const duplicate = async (tx) => tx.orders.create({ data: await write(tx) });
  for (const call of [run, deliver]) {
    await assert.rejects(call(duplicate), { code: 'P2002' });
    await assert.rejects(
      call((tx) => duplicate(tx).catch(() => {})),
      /25P02/,
    );
    await assert.rejects(call((tx) => write(tx, 'commit fails')));
    await call(write);
  }
  assert.equal(await count(customer), 2);
});

test('an ID is the same key as with node-postgres', async () => {
  const { customer } = fixture();
  for (const id of ['2026-01-02T03:04:05.000Z', '{"a": 1}', 7, 2n ** 60n, Buffer.from('é')]) {
    assert.equal(await consume(prisma, customer, id, null, () => {}), true);
    assert.equal(await consume(admin, customer, id, null, never), false);
  }
});

test("the client's timeout ends neither a blocked operation nor a waiting duplicate", async (t) => {
  const options = { ...transactionOptions, timeout: 1 };
  const hasty = new PrismaClient({ adapter: new PrismaPg(connection), transactionOptions: options });
  t.after(() => hasty.$disconnect());
  const { customer, upsert, deliver } = fixture();
  let results, hasEnded;
  await whileLocked(() => {
    results = Promise.all([deliver(upsert, hasty), deliver(upsert, hasty)]);
    results.catch(() => (hasEnded = true));
    return until(async () => hasEnded || (await waiters()) === 2);
  });
  assert.deepEqual([(await results).sort(), await count(customer)], [[false, true], 1]);
});

test('a callback that waits for the exhausted pool is rolled back at the time limit', async (t) => {
  const small = new PrismaClient({ adapter: new PrismaPg({ ...connection, max: 1 }), transactionOptions });
  t.after(() => small.$disconnect());
  const { customer, write, deliver } = fixture();
  const timers = t.mock.method(globalThis, 'setTimeout');
  let lateWrite;
  const stalled = deliver(async (tx) => {
    await write(tx);
    await (lateWrite = small.orders.count().then(() => write(tx)));
  }, small);
  await until(() => lateWrite !== undefined);
  // The earlier timer of that length is Prisma's maxWait.
  timers.mock.calls.findLast((call) => call.arguments[1] === 60_000).arguments[0]();
  await assert.rejects(stalled, /more than 60 seconds/);
  await assert.rejects(lateWrite, { code: 'P2028' });
  assert.deepEqual([await count(customer), await deliver(write, small)], [0, true]);
});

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
    assert.deepEqual([await count(customer), await deliver(write, watched), await count(customer)], [0, true, 1]);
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
    for (const call of [run, deliver, send]) {
      await assert.rejects(call(writeAndFail, proxy), RangeError);
      await call(write, proxy);
    }
    assert.equal(await proxy.orders.count({ where: { customer } }), 4);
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

test('a failure ends although an extension swallows errors', async () => {
  let queries = 0;
  const $allOperations = ({ args, query }) => (++queries < 50 ? query(args).catch(() => {}) : query(args));
  const { customer, writeAndFail, deliver } = fixture();
  await assert.rejects(deliver(writeAndFail, prisma.$extends({ query: { $allOperations } })), RangeError);
  assert.deepEqual([queries < 50, await count(customer)], [true, 0]);
});

const missing = (tx) => tx.orders.update({ where: { id: -1 }, data: { item: '' } });

for (const [when, { isJoined, beforeFailure }] of Object.entries({
  'on a client': {},
  'in a transaction that commits': { isJoined: true },
  'and another operation fails in the same tick': { beforeFailure: (tx) => void missing(tx).catch(() => {}) },
})) {
  test(`a running operation writes nothing if the callback fails ${when}`, async () => {
    const { customer, upsert, deliver } = fixture();
    let operation, result, hasFailed;
    async function fail(tx) {
      operation = upsert(tx).catch((error) => error);
      await until(waiters);
      beforeFailure?.(tx);
      hasFailed = true;
      throw new RangeError();
    }
    const call = (db) => assert.rejects(deliver(fail, db), RangeError);
    await whileLocked(() => {
      result = isJoined ? prisma.$transaction((tx) => call(tx).then(() => operation)) : call(prisma);
      return until(() => hasFailed);
    });
    await Promise.all([result, operation]);
    assert.equal(await count(customer), 0);
    assert.match((await operation).message, /transaction is aborted/);
    assert.deepEqual([await deliver(upsert), await count(customer)], [true, 1]);
  });
}

test('a query that is not awaited either does not run, or is reported if it fails', async () => {
  const { customer, write, run, deliver } = fixture();
  for (const call of [run, deliver]) {
    const failing = call((tx) => write(tx).then(() => void missing(tx).catch(() => {})));
    await assert.rejects(failing, { name: 'ConfigurationError', message: /await every query/ });
  }
  assert.deepEqual([await deliver((tx) => void write(tx)), await count(customer)], [true, 0]);
});

test("an extension's own transaction commits separately, unlike a setting in the callback", async () => {
  const { customer, writeAndFail, deliver } = fixture();
  const setTenant = (db) => db.$executeRaw`SELECT set_config('app.tenant_id', ${customer}, true)`;
  async function withTenant(tx) {
    await setTenant(tx);
    assert.deepEqual(await tx.$queryRaw`SELECT current_setting('app.tenant_id') AS id`, [{ id: customer }]);
    await writeAndFail(tx);
  }
  await assert.rejects(deliver(withTenant), RangeError);
  assert.equal(await count(customer), 0);
  const $allOperations = async ({ args, query }) => (await prisma.$transaction([setTenant(prisma), query(args)]))[1];
  const extended = prisma.$extends({ query: { $allModels: { $allOperations } } });
  await assert.rejects(deliver(writeAndFail, extended), RangeError);
  assert.equal(await count(customer), 1);
});

test('a client that implements Driver keeps its own transaction', async () => {
  // In a real subclass, this schema's model would hide the method.
  const service = {
    $transaction: never,
    $queryRawUnsafe: never,
    transaction: (work) => prisma.$transaction((tx) => work(tx, (text, values) => tx.$queryRawUnsafe(text, ...values))),
  };
  const { customer, write, deliver } = fixture();
  assert.deepEqual([await deliver(write, service), await count(customer)], [true, 1]);
});

test("a client with Prisma 8's transaction method is rejected before the callback", async () => {
  const client = { orm: {}, query: never, transaction: async (work) => work({ orm: {} }) };
  const { run, deliver } = fixture();
  for (const call of [run, deliver]) await assert.rejects(call(never, client), /not a Driver.*Prisma 8/);
});

test('an interactive transaction is joined with a savepoint', async () => {
  const { customer, write, writeAndFail, run, deliver } = fixture();
  async function work(tx) {
    await write(tx, 'outer');
    await assert.rejects(deliver(writeAndFail, tx), RangeError);
    const [first, concurrent] = [deliver(write, tx), run(never, tx)];
    await assert.rejects(concurrent, { name: 'ConfigurationError', message: /concurrent/ });
    assert.equal(await first, true);
    await assert.rejects(consume(tx, customer, 'm', {}, never), { name: 'RequestMismatchError' });
    await assert.rejects(attempt(tx, customer, 'charge:v1', 'k', {}, never), { name: 'InTransactionError' });
    assert.equal(await count(customer), 0);
  }
  await assert.rejects(
    prisma.$transaction((tx) => work(tx).then(() => writeAndFail(tx))),
    RangeError,
  );
  await prisma.$transaction(work);
  assert.deepEqual([await items(customer), await deliver(never)], [['', 'outer'], false]);
  await assert.rejects(deliver(never, { $queryRawUnsafe: never }), /cannot nest transactions/);
});

test('a write on the shared client commits separately, so a retry repeats it', async () => {
  const { customer, write, writeAndFail, deliver } = fixture();
  await assert.rejects(
    deliver(() => writeAndFail(prisma)),
    RangeError,
  );
  assert.deepEqual([await deliver(() => write(prisma)), await count(customer)], [true, 2]);
});

test('the other functions accept a Prisma client', async () => {
  const { customer, write } = fixture();
  const schema = 'from prisma';
  await reset(prisma, { schema });
  const call = () => attempt(prisma, customer, 'label:v1', 'k', {}, () => 1, { schema, record: (tx) => write(tx) });
  assert.deepEqual([(await call()).replayed, (await call()).replayed, await count(customer)], [false, true, 1]);
  await setRetention(prisma, 'label:v1', '1 ms', { schema });
  await until(() => purge(prisma, { schema, maxRows: 10 }).then(async () => !(await call()).replayed));
});

test("the callback's argument has the type of the client's transaction", () => {
  const { resolve } = createRequire(import.meta.url);
  const flags = '--noEmit --strict --skipLibCheck --module nodenext --lib es2023 --types node'.split(' ');
  const args = [resolve('typescript/bin/tsc'), ...flags, resolve('./prisma/types.ts')];
  const { status, stdout } = spawnSync(process.execPath, args, { encoding: 'utf8' });
  assert.equal(status, 0, stdout);
});
