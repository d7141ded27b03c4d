// Pools and clients of node-postgres: connecting, lost connections, and the transaction status.
import type { ClientBase, Pool, PoolClient } from 'pg';
import { ignore } from '../support/warnings.js';
import { column, type Row } from './columns.js';
import { markConnectionError } from './server-errors.js';

/** Runs a statement with the placeholders $1, $2, ... and returns its rows. */
export type Query = (text: string, values: (string | null)[]) => Promise<Row[]>;

/**
 * Like `in`, but false for a primitive. For a string, the error of `in` would show it, and it can be a URL with a
 * password.
 */
export const hasMember = (value: unknown, name: string): boolean =>
  Object(value) === value && name in (value as object);
export const isPool = (database: unknown): database is Pool => hasMember(database, 'totalCount');
/** Reads a boolean that was cast to text, or that the application's type parsers may have left as text. */
export const isTrue = (value: unknown): boolean => value === true || value === 't' || value === 'true';

const hasListener = new WeakSet<object>();
const lost = new WeakSet<object>();

/** Keeps a lost connection from terminating the process. */
export function addErrorListeners(pool: Pool): void {
  if (pool.listeners('acquire').includes(addClientListener)) return;
  pool.on('error', ignore).on('acquire', addClientListener);
}

/** Adds an error listener once, which notes that the client's connection is lost. */
function addClientListener(client: PoolClient): void {
  if (hasListener.has(client)) return;
  hasListener.add(client);
  client.on('error', (error) => {
    lost.add(client);
    markConnectionError(error);
  });
}

export async function connect(pool: { connect(): Promise<PoolClient> }): Promise<PoolClient> {
  try {
    return await pool.connect();
  } catch (error) {
    throw markConnectionError(error);
  }
}

/** Marks a statement's error if the client's connection was lost. */
export const queryError = (client: ClientBase, error: unknown): unknown =>
  lost.has(client) ? markConnectionError(error) : error;

export const queryOf =
  (client: ClientBase): Query =>
  async (text, values) => {
    try {
      return (await client.query<Row>(text, values)).rows;
    } catch (error) {
      throw queryError(client, error);
    }
  };

/** Returns 'I' (idle), 'T' (in a transaction) or 'E' (aborted), or undefined with an older node-postgres. */
export const transactionStatus = (client: ClientBase): unknown =>
  (client as { getTransactionStatus?: () => unknown }).getTransactionStatus?.();

export async function isInTransaction(client: ClientBase): Promise<boolean> {
  const status = transactionStatus(client);
  return status ? status !== 'I' : probeTransaction(queryOf(client));
}

/** Detects an open transaction without causing an error: only there does a local setting outlast the query. */
export async function probeTransaction(query: Query): Promise<boolean> {
  await query("SELECT set_config('pg_idempotency.probe', 'on', true)", []);
  const [row] = await query("SELECT current_setting('pg_idempotency.probe', true) AS mark", []);
  return column(row, 'mark') === 'on';
}
