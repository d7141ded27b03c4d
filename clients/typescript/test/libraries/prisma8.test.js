// Prisma 8, set up as in docs/typescript.md.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { defineContract, postgres18, postgresDriver } from '@prisma/orm-postgres/contract-builder';
import postgres from '@prisma/orm-postgres/runtime';
import { classify, consume, transactionalPool } from 'pg-idempotency';
import { admin, items, newPool } from '../support/database.js';
import { codeBlock, runCode } from '../support/manual.js';
import { serve } from '../support/servers.js';

const contract = defineContract(
  { requiredCapabilities: [...postgres18, ...postgresDriver] },
  ({ field, model, type }) => {
    const text = () => field.column(type.String());
    const fields = { id: field.column(type.Int()).id(), customer: text(), item: text() };
    return { models: { Order: model('Order', { fields }).sql({ table: 'orders' }) } };
  },
);
console.warn = () => {}; // The database has no signature of the contract.

let lastId = 0;
const newOrder = (customer, item) => ({ id: --lastId, customer, item });
const ignore = () => {};

/** Serves a route on a pool of one connection. `handler` gets the shared client, and `create(item, db)`. */
async function route(handler) {
  const [original, customer] = [newPool({ max: 1 }), randomUUID()];
  const pool = transactionalPool(original);
  const db = await runCode(`${codeBlock('Prisma 8').split('\n\n')[0]}return db;`, { postgres, contract, pool });
  const create = (item, on = db) => on.orm.public.Order.create(newOrder(customer, item));
  const options = { pool, mode: 'transaction', scope: () => customer, log: ignore };
  const send = await serve('express', (context) => handler({ ...context, db, pool, create }), options);
  return { send, original, pool, create, rows: () => items(customer) };
}

async function lossListeners(pool) {
  const client = await pool.connect();
  client.release();
  return client.listenerCount('error') + client.listenerCount('end');
}

test('the writes and transactions of a shared client commit with the key', async () => {
  const statuses = [503, 201];
  const { send, rows } = await route(async ({ db, create, respond }) => {
    await create('a');
    await db.transaction((tx) => create('b', tx));
    await db.transaction((tx) => create('undone', tx).then(() => Promise.reject(new Error()))).catch(ignore);
    respond(statuses.shift());
  });
  assert.equal((await send({ key: 'k' })).status, 503);
  assert.deepEqual(await rows(), []);
  assert.equal((await send({ key: 'k' })).status, 201);
  assert.equal((await send({ key: 'k' })).replayed, true);
  assert.deepEqual(await rows(), ['a', 'b']);
});

test('a duplicate undoes only itself', async () => {
  const { send, rows } = await route(async ({ db, create, respond }) => {
    await assert.rejects(db.orm.public.Order.create(await create('a')), { sqlState: '23505' });
    respond(409);
  });
  assert.equal((await send({ key: 'k' })).status, 409);
  assert.deepEqual(await rows(), ['a']);
});

test('requests with a key continue after a lost connection', async () => {
  let mustLose = true;
  const { send, original, create, rows } = await route(async ({ pool, create, respond }) => {
    if (mustLose) await terminate(pool);
    await create('a');
    respond(201);
  });
  async function terminate(pool) {
    const { rows } = await pool.query('SELECT pg_backend_pid() AS pid');
    await admin.query('SELECT pg_terminate_backend($1, 60000)', [rows[0].pid]);
  }
  await create('before');
  assert.equal((await send({ key: 'k' })).status, 503);
  mustLose = false;
  assert.equal((await send({ key: 'k' })).status, 201);
  assert.deepEqual(await rows(), ['a', 'before']);
  assert.equal(original.totalCount, 1);
});

test("a request's queries leave no listeners on the connection", async () => {
  const { send, original } = await route(({ create, respond }) => create('a').then(() => respond(201)));
  await send({ key: 'first' });
  const before = await lossListeners(original);
  await send({ key: 'second' });
  assert.equal(await lossListeners(original), before);
});

test("a client for each call writes in the callback's transaction, and leaves no listeners", async () => {
  const [pool, customer] = [newPool({ max: 1 }), randomUUID()];
  const variables = { postgres, contract, pool, messageId: customer, order: newOrder(customer, 'a') };
  const deliver = (consume) => runCode(codeBlock('Prisma 8').split('\n\n')[1], { ...variables, consume });
  const failAfter = (fn) => (tx) => fn(tx).then(() => Promise.reject(new RangeError()));
  await assert.rejects(
    deliver((...args) => consume(...args.slice(0, -1), failAfter(args.at(-1)))),
    RangeError,
  );
  assert.deepEqual(await items(customer), []);
  const before = await lossListeners(pool);
  await deliver(consume);
  await deliver(consume);
  assert.deepEqual(await items(customer), ['a']);
  assert.equal(await lossListeners(pool), before);
});

test("classify() recognizes the server's error", async () => {
  const db = postgres({ contract, pg: newPool() });
  const error = await db.execute(db.raw.sql`SELECT fail('40P01')`.affectedCount().build()).catch((error) => error);
  assert.equal(classify(error).name, 'UnavailableError');
});

test('a client in place of the pool is rejected with the remedy', async () => {
  const db = postgres({ contract, pg: newPool() });
  await assert.rejects(consume(db, randomUUID(), 'm', null, assert.fail), /with Prisma 8, pass the pool/);
});

test("an application's release listeners see only real releases", async () => {
  const { send, original, pool } = await route(({ create, respond }) => create('a').then(() => respond(201)));
  const lastUsed = new Map();
  let busy = 0;
  pool.on('acquire', () => busy++);
  pool.on('connect', (client) => lastUsed.set(client, Date.now()));
  pool.on('release', (error, client) => lastUsed.set(client, Date.now()));
  pool.on('release', (error, client) => (busy--, lastUsed.set(client, Date.now())));
  assert.equal((await send({ key: 'k' })).status, 201);
  assert.equal(busy, 0);
  assert.equal(lastUsed.size, original.totalCount);
});
