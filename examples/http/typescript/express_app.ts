// Express with Drizzle.
import { drizzle } from 'drizzle-orm/node-postgres';
import { integer, pgTable, text } from 'drizzle-orm/pg-core';
import express from 'express';
import pg from 'pg';
import { attemptOf, captureBody, idempotency, transactionOf } from 'pg-idempotency/express';
import { sendInvitation } from './mail.js';
import { pay } from './payments/handler.js';
import { stopOnSigterm } from './shutdown.js';

declare module 'express-serve-static-core' {
  interface Request {
    customer: string;
  }
}

const orders = pgTable('orders', { id: integer().generatedByDefaultAsIdentity(), customer: text(), item: text() });

const pool = new pg.Pool();
const idempotent = idempotency({ pool, scope: (req) => req.customer, mode: 'transaction' });

const app = express();
app.use(captureBody, express.json());

// Stands in for real authentication: the bearer token is the customer's name.
app.use((req, res, next) => {
  req.customer = req.get('Authorization')?.replace('Bearer ', '') ?? '';
  if (req.customer) next();
  else res.sendStatus(401);
});

app.post('/orders', idempotent(async (req, res) => {
  const db = drizzle({ client: transactionOf(req) });
  const [order] = await db.insert(orders).values({ customer: req.customer, item: req.body.item }).returning();
  res.status(201).json({ id: order.id });
}));

app.post('/invitations', idempotent(async (req, res) => {
  const sql = 'INSERT INTO invitations (customer, email) VALUES ($1, $2) RETURNING id';
  const { rows } = await pool.query(sql, [req.customer, req.body.email]);
  await sendInvitation(req.body.email);
  res.status(201).json(rows[0]);
}, { mode: 'attempt', operation: 'app:v1' }));

app.post('/payments', idempotent(async (req, res) => {
  const { status, body } = await pay(pool, attemptOf(req)!, req.customer, req.body);
  res.status(status).json(body);
}, { mode: 'attempt', operation: 'charge:v1', required: true }));

if (process.argv[1] === import.meta.filename) {
  const server = app.listen(Number(process.env.PORT ?? 8000), '127.0.0.1');
  stopOnSigterm(server, () => pool.end());
}

export { app, idempotent, pool };
