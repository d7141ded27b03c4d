// What the tests of the transaction's rules share.
import { randomUUID } from 'node:crypto';
import { transactionalPool, transactionOf } from 'pg-idempotency';
import { insert, items, name, newPool, select, until } from '../support/database.js';
import { serve } from '../support/servers.js';

export const pool = newPool({ max: 12 });
export const wrapper = transactionalPool(pool);
export const ignore = () => {};
export const NAMES_ATTEMPT = /mode: 'attempt'/;

await pool.query('CREATE TABLE wallets (customer text PRIMARY KEY, balance integer NOT NULL)');

/** Serves one route for a new customer. `handler` also gets `db`, `customer` and `write(item, client)`. */
export async function route(framework, handler, options = {}, extras = {}) {
  const customer = randomUUID();
  const logged = [];
  const withDatabase = (context) => {
    const db = options.pool === wrapper ? wrapper : transactionOf(context.request);
    return handler({ ...context, db, customer, write: (item, client = db) => client.query(insert(customer, item)) });
  };
  const defaults = { pool, mode: 'transaction', scope: () => customer, log: (error) => logged.push(error) };
  const send = await serve(framework, withDatabase, { ...defaults, ...options }, extras);
  return { send, customer, logged, rows: () => items(customer) };
}

const IN_TRANSACTION = 'SELECT count(*)::int FROM pg_stat_activity WHERE usename = $1 AND xact_start IS NOT NULL';

export const untilReleased = () =>
  until(async () => pool.idleCount === pool.totalCount && !(await select(IN_TRANSACTION, name)));

/** Returns a promise with a method that resolves it. */
export function gate() {
  const { promise, resolve } = Promise.withResolvers();
  return Object.assign(promise, { open: resolve });
}
