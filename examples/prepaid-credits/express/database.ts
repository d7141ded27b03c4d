// The connection pools, which read the PG* environment variables, and the calls of the credits' SQL functions.
import pg from 'pg';
import { classify, InsufficientBalanceError, InvalidArgumentError } from 'pg-idempotency';
import { Problem } from './problems.js';

// Without these listeners, a lost connection would end the process. A query on that connection fails anyway.
const newPool = (max: number) =>
  new pg.Pool({ max }).on('error', console.error).on('connect', (client) => client.on('error', () => {}));

export const pool = newPool(10);
/** Separate, or a customer who keeps the other pool busy could make a settlement fail, and get the output for free. */
export const settlementPool = newPool(4);

export type Database = pg.Pool | pg.ClientBase;

/** Returns a query's only value. Throws a Problem for the errors that a customer can cause. */
export async function value<T>(db: Database, text: string, ...values: unknown[]): Promise<T> {
  try {
    return (await db.query({ text, values, rowMode: 'array' })).rows[0][0];
  } catch (error) {
    throw toProblem(error) ?? error;
  }
}

function toProblem(error: unknown): Problem | undefined {
  const known = classify(error);
  const { constraint } = error as pg.DatabaseError;
  // The foreign key rejects the debit of a customer without an account.
  if (known instanceof InsufficientBalanceError || constraint === 'request_result_account_id_fkey')
    return new Problem(402, 'insufficient_credits', 'the balance is too low; top up, and retry');
  if (constraint === 'no_such_purchase') return new Problem(404, 'no_such_purchase', 'no such purchase');
  if (constraint === 'hold_once_per_call')
    return new Problem(410, 'already_charged', 'this call was charged, but its output is not stored; use a new key');
  return known instanceof InvalidArgumentError ? new Problem(400, 'invalid_request', known.message) : undefined;
}

export async function transaction<T>(work: (client: pg.ClientBase) => Promise<T>): Promise<T> {
  const client = await pool.connect();
  let isBroken = false;
  try {
    await client.query('BEGIN');
    const result = await work(client);
    await client.query('COMMIT');
    return result;
  } catch (error) {
    await client.query('ROLLBACK').catch(() => (isBroken = true));
    throw error;
  } finally {
    client.release(isBroken);
  }
}
