// Hono with node-postgres.
import type { Server } from 'node:http';
import { serve } from '@hono/node-server';
import { Hono } from 'hono';
import pg from 'pg';
import { attemptOf, captureResponse, idempotency, transactionOf } from 'pg-idempotency/hono';
import { sendInvitation } from './mail.js';
import { pay } from './payments/handler.js';
import { stopOnSigterm } from './shutdown.js';

const pool = new pg.Pool();
const idempotent = idempotency({ pool, scope: (c) => c.get('customer'), mode: 'transaction' });

const app = new Hono<{ Variables: { customer: string } }>();
app.use(captureResponse);

// Stands in for real authentication: the bearer token is the customer's name.
app.use(async (c, next) => {
  c.set('customer', c.req.header('Authorization')?.replace('Bearer ', '') ?? '');
  return c.get('customer') ? next() : c.body(null, 401);
});

app.post('/orders', idempotent(), async (c) => {
  const values = [c.get('customer'), (await c.req.json<{ item: string }>()).item];
  const { rows } = await transactionOf(c).query('INSERT INTO orders (customer, item) VALUES ($1, $2) RETURNING id', values);
  return c.json(rows[0], 201);
});

const inviting = idempotent({ mode: 'attempt', operation: 'app:v1' });

app.post('/invitations', inviting, async (c) => {
  const { email } = await c.req.json<{ email: string }>();
  const sql = 'INSERT INTO invitations (customer, email) VALUES ($1, $2) RETURNING id';
  const { rows } = await pool.query(sql, [c.get('customer'), email]);
  await sendInvitation(email);
  return c.json(rows[0], 201);
});

const charging = idempotent({ mode: 'attempt', operation: 'charge:v1', required: true });

app.post('/payments', charging, async (c) => {
  const payment = await c.req.json().catch(() => null);
  const { status, body } = await pay(pool, attemptOf(c)!, c.get('customer'), payment);
  return c.json(body, status);
});

if (process.argv[1] === import.meta.filename) {
  const server = serve({ fetch: app.fetch, port: Number(process.env.PORT ?? 8000), hostname: '127.0.0.1' }) as Server;
  stopOnSigterm(server, () => pool.end());
}

export { app, idempotent, pool };
