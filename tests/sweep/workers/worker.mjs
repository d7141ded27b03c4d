// The TypeScript package's worker, for protocol.py.
import { createInterface } from 'node:readline';
import { setImmediate } from 'node:timers/promises';
import { drizzle } from 'drizzle-orm/node-postgres';
import { drizzle as drizzlePostgresJs } from 'drizzle-orm/postgres-js';
import pg from 'pg';
import { attempt, attemptOf, drainAttempts, NotPerformedError, Result, transactionOf } from 'pg-idempotency';
import { fromDrizzle } from 'pg-idempotency/drizzle';
import { idempotency } from 'pg-idempotency/fetch';
import postgres from 'postgres';

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const cleanup = [];

async function report(step) {
  console.log(step);
  await lines.next();
}

/** Holds the order's number of connections at once, and then leaves them idle. */
async function fill({ connections }, connect) {
  for (const connection of await Promise.all(Array.from({ length: connections }, connect))) connection.release();
}

async function filledPool(order) {
  const pool = new pg.Pool({ host: order.host }).on('error', () => {});
  cleanup.push(() => pool.end());
  await fill(order, () => pool.connect());
  return pool;
}

async function postgresJs(order, options) {
  const sql = postgres({ host: order.host, fetch_types: false, backoff: 0.05, ...options });
  cleanup.push(() => sql.end());
  await fill(order, () => sql.reserve());
  sql.options.connect_timeout = order.pool_timeout; // postgres.js retries a connection for that long.
  return sql;
}

/** `execute` is the name of the transaction's method that runs a statement, or a function of the two. */
async function run(order, database, execute) {
  async function provider() {
    await report('provider');
    if (order.job === 'does-nothing') throw new NotPerformedError();
    return order.job === 'refuses' ? new Result(7, { httpStatus: 422, refused: true }) : 7;
  }
  async function record(tx) {
    await report('record');
    for (const sql of order.record) await (typeof execute === 'string' ? tx[execute](sql) : execute(tx, sql));
  }
  await report('ready');
  const options = { leaseMs: order.lease * 1000, record: order.job === 'records' ? record : undefined };
  const { state, replayed } = await attempt(database, 'sweep', 'send:v1', order.key, {}, provider, options);
  return replayed ? `${state} replayed` : state;
}

async function runRoute(order, modeOptions) {
  // The package closes its own connections when the application's pool closes one.
  const pool = await filledPool(order);
  cleanup.push(() => pool.emit('remove'));
  const route = idempotency({ pool, scope: () => 'sweep', operation: 'send:v1', ...modeOptions })(async (request) => {
    await report('provider');
    if (order.job === 'does-nothing') attemptOf(request).notPerformed();
    if (order.job === 'records') await transactionOf(request).query(...order.record);
    return new Response('7', { status: order.job === 'refuses' ? 422 : 200 });
  });
  await report('ready');
  const headers = { 'idempotency-key': order.key };
  const response = await route(new Request('http://127.0.0.1/', { method: 'POST', headers }));
  await response.text();
  await drainAttempts(3_600_000);
  return response.status;
}

const { PGUSER: username, PGDATABASE: database, PGPORT: port } = process.env;

// The libraries that the faults do not need are imported on demand, so that the worker starts faster.
const SET_UPS = {
  'node-postgres': async (order) => run(order, await filledPool(order), 'query'),
  async 'node-postgres-client'(order) {
    const client = new pg.Client({ host: order.host });
    cleanup.push(() => client.end());
    await client.connect();
    return run(order, client, 'query');
  },
  async 'postgres.js'(order) {
    const sql = await postgresJs(order);
    const transaction = (work) => sql.begin((tx) => work(tx, (text, values) => tx.unsafe(text, values)));
    return run(order, { transaction }, 'unsafe');
  },
  async 'postgres.js-writable-by-option'(order) {
    const sql = await postgresJs(order, { user: 'reader', transform: postgres.camel });
    const transaction = (work) => sql.begin('read write', (tx) => work(tx, (text, values) => tx.unsafe(text, values)));
    return run(order, { transaction }, 'unsafe');
  },
  drizzle: async (order) => run(order, fromDrizzle(drizzle({ client: await filledPool(order) })), 'execute'),
  'drizzle-postgres.js': async (order) =>
    run(order, fromDrizzle(drizzlePostgresJs(await postgresJs(order))), 'execute'),
  async prisma(order) {
    const { PrismaPg } = await import('@prisma/adapter-pg');
    const { PrismaClient } = await import('./test/libraries/prisma/client/index.js');
    const transactionOptions = { maxWait: order.pool_timeout * 1000 };
    const prisma = new PrismaClient({ adapter: new PrismaPg({ host: order.host }), transactionOptions });
    cleanup.push(() => prisma.$disconnect());
    return run(order, prisma, '$executeRawUnsafe');
  },
  async knex(order) {
    const knex = (await import('knex')).default({ client: 'pg', connection: { host: order.host } });
    cleanup.push(() => knex.destroy());
    const query = (tx) => async (text, values) => (await (await tx.client.acquireConnection()).query(text, values)).rows;
    return run(order, { transaction: (work) => knex.transaction((tx) => work(tx, query(tx))) }, 'raw');
  },
  async kysely(order) {
    const { CompiledQuery, Kysely, PostgresDialect } = await import('kysely');
    const db = new Kysely({ dialect: new PostgresDialect({ pool: await filledPool(order) }) });
    const query = async (tx, text, values) => (await tx.executeQuery(CompiledQuery.raw(text, values))).rows;
    const transaction = (work) => db.transaction().execute((tx) => work(tx, query.bind(null, tx)));
    return run(order, { transaction }, query);
  },
  async sequelize(order) {
    const { QueryTypes, Sequelize } = await import('sequelize');
    const db = new Sequelize({ dialect: 'postgres', host: order.host, port, username, database, logging: false });
    cleanup.push(() => db.close());
    const query = (transaction, text, bind) => db.query(text, { bind, transaction, type: QueryTypes.SELECT });
    return run(order, { transaction: (work) => db.transaction((tx) => work(tx, query.bind(null, tx))) }, query);
  },
  async typeorm(order) {
    const { DataSource } = await import('typeorm');
    const db = await new DataSource({ type: 'postgres', host: order.host }).initialize();
    cleanup.push(() => db.destroy());
    return run(order, { transaction: (work) => db.transaction((tx) => work(tx, tx.query.bind(tx))) }, 'query');
  },
  'fetch-route': (order) => runRoute(order, { mode: 'attempt', leaseMs: order.lease * 1000 }),
  'fetch-transaction-route': (order) => runRoute(order, { mode: 'transaction' }),
};

for await (const line of lines) {
  const order = JSON.parse(line);
  const result = await SET_UPS[order.set_up](order).catch((error) => {
    if (!(error instanceof NotPerformedError)) console.error(String(error), String(error.cause));
    return error.name;
  });
  await setImmediate(); // Node.js prints a warning in the next tick.
  console.log('done', String(result));
  for (const close of cleanup.splice(0)) close();
}
process.exit();
