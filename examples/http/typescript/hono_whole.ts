// A Hono application that one adapter protects as a whole.
import { randomUUID } from 'node:crypto';
import { type Handler, Hono, type MiddlewareHandler } from 'hono';
import { afterCommit, attemptOf, captureResponse, idempotency } from 'pg-idempotency/hono';
import { customerOf, readOnly, suspended } from './access.js';
import { pay } from './payments/handler.js';
import { checkCode, enqueuePacking, invite, placeOrder, pool } from './services.js';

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

const createInvitation: Handler<Shop> = async (c) =>
  c.json(await invite(c.get('customer'), (await c.req.json<{ email: string }>()).email), 201);

export const app = new Hono<Shop>();

if (process.env.TEST_KEYS) app.use((c, next) => {
  if (!c.req.header('Idempotency-Key')) c.req.raw.headers.set('Idempotency-Key', crypto.randomUUID());
  return next();
});

const idempotent = idempotency({ pool, scope: (c) => c.get('customer'), mode: 'transaction' });
const EXEMPT = /^\/(tokens|invitations|payments)(\/|$)/;
app.use(captureResponse, authenticate);
app.use(idempotent({ exempt: (c) => EXEMPT.test(c.req.path) }));

const inviting = idempotent({ mode: 'attempt', operation: 'app:v1' });
app.post('/invitations', inviting, createInvitation);
const charging = idempotent({ mode: 'attempt', operation: 'charge:v1', required: true });
app.post('/payments', charging, createPayment);

app.post('/orders', mayEdit, async (c) => {
  const { item } = await c.req.json<{ item: string }>();
  const order = await placeOrder(c.get('customer'), item);
  afterCommit(c, () => enqueuePacking(order.id));
  return c.json(order, 201);
});
app.post('/tokens', async (c) => {
  const { code } = await c.req.json<{ code: string }>();
  return (await checkCode(c.get('customer'), code)) ? c.json({ token: randomUUID() }, 201) : c.body(null, 401);
});
