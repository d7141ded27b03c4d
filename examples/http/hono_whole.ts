// A Hono application that one adapter protects as a whole.
import { randomUUID } from 'node:crypto';
import { type Handler, Hono, type MiddlewareHandler } from 'hono';
import { attemptOf, captureResponse, idempotency } from 'pg-idempotency/hono';
import { customerOf, readOnly, suspended } from './access.js';
import { changeOrder, pool } from './orders.js';
import { pay } from './payments/handler.js';

type Shop = { Variables: { customer: string } };

const authenticate: MiddlewareHandler<Shop> = async (c, next) => {
  c.set('customer', customerOf(c.req.header('Authorization')));
  if (!c.get('customer')) return c.body(null, 401);
  return suspended.has(c.get('customer')) ? c.body(null, 403) : next();
};

const mayEdit: MiddlewareHandler<Shop> = async (c, next) =>
  readOnly.has(c.get('customer')) ? c.body(null, 403) : next();

const createPayment: Handler<Shop> = async (c) => {
  const payment = await c.req.json().catch(() => null);
  const { status, body } = await pay(pool, attemptOf(c)!, c.get('customer'), payment);
  return c.json(body, status);
};

export const app = new Hono<Shop>();

const idempotent = idempotency({
  pool, scope: (c) => c.get('customer'), mode: 'attempt',
});
app.use(captureResponse, authenticate);
app.use(idempotent({
  operation: 'app:v1', exempt: (c) => ['/tokens', '/payments'].includes(c.req.path),
}));
const charging = idempotent({ operation: 'charge:v1', required: true });
app.post('/payments', charging, createPayment);

app.patch('/orders/:id', mayEdit, async (c) => {
  const { item } = await c.req.json<{ item: string }>();
  return c.json(await changeOrder(c.get('customer'), c.req.param('id'), item));
});
app.post('/tokens', (c) => c.json({ token: randomUUID() }, 201));
