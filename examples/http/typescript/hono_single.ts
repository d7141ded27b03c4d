// A Hono application with one protected route. POST /unprotected ignores the key.
import { type Handler, Hono, type MiddlewareHandler } from 'hono';
import { captureResponse, idempotency } from 'pg-idempotency/hono';
import { customerOf } from './access.js';
import { placeOrder, pool } from './services.js';

type Shop = { Variables: { customer: string } };

const authenticate: MiddlewareHandler<Shop> = async (c, next) => {
  c.set('customer', customerOf(c.req.header('Authorization')));
  return c.get('customer') ? next() : c.body(null, 401);
};

const createOrder: Handler<Shop> = async (c) =>
  c.json(await placeOrder(c.get('customer'), (await c.req.json<{ item: string }>()).item), 201);

export const app = new Hono<Shop>();

const idempotent = idempotency({ pool, scope: (c) => c.get('customer'), mode: 'transaction' });
app.use(captureResponse, authenticate);
app.post('/orders', idempotent(), createOrder);
app.post('/unprotected', createOrder);
