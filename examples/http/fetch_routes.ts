// Handlers for the Fetch API. In Next.js, each is the export POST of its route.ts.
import pg from 'pg';
import { attemptOf, idempotency, transactionOf } from 'pg-idempotency/fetch';
import { sendInvitation } from './mail.js';
import { charge } from './provider.js';

// Stands in for real authentication: the bearer token is the customer's name.
const customerOf = (request: Request) => request.headers.get('Authorization')?.replace('Bearer ', '') ?? '';

const pool = new pg.Pool();
const idempotent = idempotency({ pool, scope: customerOf, mode: 'transaction' });

export const createOrder = idempotent(async (request) => {
  const values = [customerOf(request), (await request.json()).item];
  const insert = 'INSERT INTO orders (customer, item) VALUES ($1, $2) RETURNING id';
  const { rows } = await transactionOf(request).query(insert, values);
  return Response.json(rows[0], { status: 201 });
});

export const invite = idempotent(async (request) => {
  const { email } = await request.json();
  const sql = 'INSERT INTO invitations (customer, email) VALUES ($1, $2) RETURNING id';
  const { rows } = await pool.query(sql, [customerOf(request), email]);
  await sendInvitation(email);
  return Response.json(rows[0], { status: 201 });
}, { mode: 'attempt', operation: 'app:v1' });

export const renew = idempotent(async (request) => {
  const { cents } = await request.json();
  const id = await charge(attemptOf(request)!.providerKey, cents);
  if (!id) return Response.json({ error: 'card declined' }, { status: 402 });
  const insert = 'INSERT INTO renewals VALUES ($1, $2) ON CONFLICT DO NOTHING';
  await pool.query(insert, [id, customerOf(request)]);
  return Response.json({ charge: id }, { status: 201 });
}, { mode: 'attempt', operation: 'renew:v1', required: true });

export { pool };
