// The TypeScript package's workers for sweep.py.
import { createInterface } from 'node:readline';
import { setImmediate } from 'node:timers/promises';
import { drizzle } from 'drizzle-orm/node-postgres';
import pg from 'pg';
import { attempt, attemptOf, drainAttempts, NotPerformedError, Result } from 'pg-idempotency';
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

async function run(order, database, execute) {
  async function provider() {
    await report('provider');
    if (order.job === 'does-nothing') throw new NotPerformedError();
    return order.job === 'refuses' ? new Result(7, { httpStatus: 422, refused: true }) : 7;
  }
  async function record(tx) {
    await report('record');
    await tx[execute](order.record);
  }
  await report('ready');
  const options = { leaseMs: order.lease * 1000, record: order.job === 'records' ? record : undefined };
  const { state, replayed } = await attempt(database, 'sweep', 'send:v1', order.key, {}, provider, options);
  return replayed ? `${state} replayed` : state;
}

const WORKERS = {
  'node-postgres': async (order) => run(order, await filledPool(order), 'query'),
  drizzle: async (order) => run(order, fromDrizzle(drizzle(await filledPool(order))), 'execute'),
  async 'postgres.js'(order) {
    const sql = postgres({ host: order.host, fetch_types: false, backoff: 0.05 });
    cleanup.push(() => sql.end());
    await fill(order, () => sql.reserve());
    sql.options.connect_timeout = order.pool_timeout; // postgres.js retries a connection for that long.
    const transaction = (work) => sql.begin((tx) => work(tx, (text, values) => tx.unsafe(text, values)));
    return run(order, { transaction }, 'unsafe');
  },
  async 'fetch-route'(order) {
    // The package closes its own connections when the application's pool closes one.
    const pool = await filledPool(order);
    cleanup.push(() => pool.emit('remove'));
    const options = { pool, scope: () => 'sweep', mode: 'attempt', operation: 'send:v1', leaseMs: order.lease * 1000 };
    const route = idempotency(options)(async (request) => {
      await report('provider');
      if (order.job === 'does-nothing') attemptOf(request).notPerformed();
      return new Response('7', { status: order.job === 'refuses' ? 422 : 200 });
    });
    await report('ready');
    const headers = { 'idempotency-key': order.key };
    const response = await route(new Request('http://127.0.0.1/', { method: 'POST', headers }));
    await response.text();
    await drainAttempts(3_600_000);
    return response.status;
  },
};

for await (const line of lines) {
  const result = await WORKERS[process.argv.at(-1)](JSON.parse(line)).catch((error) => {
    console.error(String(error), String(error.cause));
    return error.name;
  });
  await setImmediate(); // Node.js prints a warning in the next tick.
  console.log('done', String(result));
  for (const close of cleanup.splice(0)) close();
}
process.exit();
