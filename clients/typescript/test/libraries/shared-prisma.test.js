// One Prisma client for all requests, on prismaPool.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { PrismaPg } from '@prisma/adapter-pg';
import { consume, prismaExtension, prismaPool, transactionalPool } from 'pg-idempotency';
import { count, items, newPool, select, until } from '../support/database.js';
import { serve } from '../support/servers.js';
import { PrismaClient } from './prisma/client/index.js';

const pool = transactionalPool(newPool());
const transactionOptions = { maxWait: 60_000, timeout: 60_000 };
const base = new PrismaClient({ adapter: new PrismaPg(prismaPool(pool)), transactionOptions });
const prisma = base.$extends(prismaExtension);
const options = { pool, mode: 'transaction', scope: randomUUID };

const write = (db, customer, item = '') => db.orders.create({ data: { customer, item } });
const WRITES = {
  'a single operation': write,
  'a raw query': (db, customer) => db.$executeRaw`INSERT INTO orders VALUES (DEFAULT, ${customer}, '')`,
  'a batch transaction': (db, customer) => db.$transaction([write(db, customer), db.orders.count()]),
  'an interactive transaction': (db, customer) => db.$transaction((tx) => write(tx, customer)),
};

/** Sends a request for each key, and returns their statuses. Their calls of `meet` resolve in one tick, in order. */
async function together(keys, work) {
  const [waiting, responses] = [[], []];
  const meet = () => new Promise((resolve) => waiting.push(resolve));
  const send = await serve('express', async ({ respond }) => void respond(await work(waiting.length, meet)), options);
  for (const key of keys) {
    responses.push(send({ key }));
    await until(() => waiting.length === responses.length);
  }
  for (const resume of waiting) resume();
  return (await Promise.all(responses)).map(({ status }) => status);
}

for (const [name, run] of Object.entries(WRITES)) {
  test(`${name} commits or rolls back with its own request`, async () => {
    const customers = [randomUUID(), randomUUID(), randomUUID()];
    const statuses = await together(['fails', 'succeeds', undefined], async (index, meet) => {
      await meet();
      await run(prisma, customers[index]);
      return index ? 201 : 503;
    });
    assert.deepEqual(statuses, [503, 201, 201]);
    assert.deepEqual(await Promise.all(customers.map(count)), [0, 1, 1]);
  });

  test(`${name} without the extension is rejected, in a request and outside one`, async () => {
    const customer = randomUUID();
    async function check() {
      await prisma.orders.count(); // Its mark must not reach the next operation.
      await assert.rejects(run(base, customer), /did not pass through prismaExtension/);
    }
    await check();
    const send = await serve('express', ({ respond }) => check().then(() => void respond(201)), options);
    assert.deepEqual([(await send({ key: 'k' })).status, await count(customer)], [201, 0]);
    await until(() => pool.idleCount === pool.totalCount);
  });
}

test('a later extension that waits does not bring requests together again', async () => {
  let meet;
  const waiting = prisma.$extends({ name: 'other' }).$extends({
    query: { orders: { create: ({ args, query }) => meet().then(() => query(args)) } },
  });
  const customers = [randomUUID(), randomUUID()];
  const statuses = await together(['fails', 'succeeds'], async (index, wait) => {
    meet = wait;
    await waiting.$transaction([write(waiting, customers[index])]);
    return index ? 201 : 503;
  });
  assert.deepEqual([...statuses, ...(await Promise.all(customers.map(count)))], [503, 201, 0, 1]);
});

test('a later extension can use the client that it extends', async () => {
  const scoped = prisma.$extends((client) => {
    const create = ({ args, query }) => client.$transaction([client.$executeRaw`SELECT 1`, query(args)]);
    return client.$extends({ query: { orders: { create } } });
  });
  const customer = randomUUID();
  await write(scoped, customer);
  assert.equal(await count(customer), 1);
});

test("in a route, an extension's own transaction rolls back with the request, also inside consume", async () => {
  const create = async ({ args, query }) => (await prisma.$transaction([prisma.$executeRaw`SELECT 1`, query(args)]))[1];
  const [scoped, customer] = [prisma.$extends({ query: { orders: { create } } }), randomUUID()];
  const statuses = [503, 201];
  async function handler({ respond }) {
    await write(scoped, customer, 'direct');
    await consume(scoped, customer, 'm', {}, (tx) => write(tx, customer, 'message'));
    respond(statuses.shift());
  }
  const send = await serve('express', handler, options);
  for (const expected of [503, 201]) assert.equal((await send({ key: 'k' })).status, expected);
  assert.deepEqual(await items(customer), ['direct', 'message']);
});

test('in a route, a session-level lock lasts until the commit', async () => {
  async function handler({ respond }) {
    await prisma.$executeRaw`SELECT pg_advisory_lock(7)`;
    await write(prisma, 'locked');
    await prisma.$executeRaw`SELECT pg_advisory_unlock(7)`;
    respond((await select('SELECT pg_try_advisory_xact_lock(7)')) ? 500 : 201);
  }
  const send = await serve('express', handler, options);
  assert.equal((await send({ key: 'k' })).status, 201);
});

test('a later extension cannot use the unextended client', async () => {
  const audit = { query: { orders: { count: () => base.$transaction([write(base, 'audit')]) } } };
  for (const extension of [audit, (client) => client.$extends(audit)]) {
    await assert.rejects(prisma.$extends(extension).orders.count(), /did not pass through prismaExtension/);
  }
});

test('findUnique finds the row that its own request has written', async () => {
  const statuses = await together(['a', 'b'], async (_, meet) => {
    const { id } = await write(prisma, 'batch');
    await meet();
    return (await prisma.orders.findUnique({ where: { id } })) ? 200 : 404;
  });
  assert.deepEqual(statuses, [200, 200]);
});

test("a NestJS service's constructor returns the extended client, which keeps its methods", async () => {
  class PrismaService extends PrismaClient {
    constructor() {
      super({ adapter: new PrismaPg(prismaPool(pool)) });
      return this.$extends(prismaExtension);
    }
    place(customer) {
      return write(this, customer);
    }
  }
  const [service, customer, statuses] = [new PrismaService(), randomUUID(), [503, 201]];
  await service.$connect();
  const handler = ({ respond }) => service.place(customer).then(() => respond(statuses.shift()));
  const send = await serve('nestjs on express', handler, options);
  for (const expected of [503, 201]) assert.equal((await send({ key: 'k' })).status, expected);
  assert.equal(await count(customer), 1);
});

test('outside a request, isolation levels, savepoints and consume work', async () => {
  const customer = randomUUID();
  const fail = (tx) => write(tx, customer, 'undone').then(() => Promise.reject(new RangeError()));
  async function work(tx) {
    await tx.$transaction((inner) => write(inner, customer, 'kept'));
    await assert.rejects(tx.$transaction(fail), RangeError);
  }
  await prisma.$transaction(work, { isolationLevel: 'Serializable' });
  await assert.rejects(consume(prisma, customer, 'm', {}, fail), RangeError);
  await consume(prisma, customer, 'm', {}, (tx) => write(tx, customer, 'message'));
  assert.deepEqual(await items(customer), ['kept', 'message']);
});

test('prismaPool rejects a plain pool, and other libraries', async () => {
  for (const plain of [newPool(), undefined]) assert.throws(() => prismaPool(plain), /result of transactionalPool/);
  await assert.rejects(prismaPool(pool).query('SELECT'), { name: 'ConfigurationError' });
  assert.equal((await new Promise(prismaPool(pool).connect)).name, 'ConfigurationError');
});

test('Prisma on a plain transactionalPool is rejected', async () => {
  const client = new PrismaClient({ adapter: new PrismaPg(pool) });
  await assert.rejects(client.orders.count(), /use new PrismaPg\(prismaPool/);
});
