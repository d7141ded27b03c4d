// Handlers for the Fetch API. In Next.js, each is the export POST of its route.ts.
import pg from 'pg';
import { attemptOf, idempotency, transactionOf } from 'pg-idempotency/fetch';
import { sendInvitation } from './mail.js';
import { pay } from './payments/handler.js';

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

export const createPayment = idempotent(async (request) => {
  const payment = await request.json().catch(() => null);
  const attempt = attemptOf(request)!;
  const { status, body } = await pay(pool, attempt, customerOf(request), payment);
  return Response.json(body, { status });
}, { mode: 'attempt', operation: 'charge:v1', required: true });

export { pool };
