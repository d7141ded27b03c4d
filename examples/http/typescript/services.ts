// An existing application's code, which shares one pool and knows nothing of keys. Only the pool's line has changed.
import pg from 'pg';
import { transactionalPool } from 'pg-idempotency';
import { sendInvitation } from './mail.js';

export const pool = transactionalPool(new pg.Pool());

export async function placeOrder(customer: string, item: string): Promise<{ id: number }> {
  const insert = 'INSERT INTO orders (customer, item) VALUES ($1, $2) RETURNING id';
  return (await pool.query(insert, [customer, item])).rows[0];
}

const workerPool = new pg.Pool().on('error', console.error);

/** Stands in for a job queue outside this database, whose worker sees only committed rows. */
export async function enqueuePacking(order: number): Promise<void> {
  const { rows } = await workerPool.query('SELECT customer FROM orders WHERE id = $1', [order]);
  console.log(rows.length ? `packing for ${rows[0].customer}` : `order ${order} is missing`);
}

export async function invite(customer: string, email: string): Promise<{ id: number }> {
  const insert = 'INSERT INTO invitations (customer, email) VALUES ($1, $2) RETURNING id';
  const { rows } = await pool.query(insert, [customer, email]);
  await sendInvitation(email);
  return rows[0];
}

/** Stands in for a one-time code. Its route is exempt, because it returns a token. */
export async function checkCode(customer: string, code: string): Promise<boolean> {
  if (code === '123456') return true;
  await pool.query('INSERT INTO wrong_codes (customer) VALUES ($1)', [customer]);
  return false;
}
