// A Fastify application that one adapter protects as a whole.
import { randomUUID } from 'node:crypto';
import Fastify, { type FastifyReply, type FastifyRequest } from 'fastify';
import { afterCommit, attemptOf, idempotency, wrapHandler } from 'pg-idempotency/fastify';
import { customerOf, readOnly, suspended } from './access.js';
import { pay } from './payments/handler.js';
import { checkCode, enqueuePacking, invite, placeOrder, pool } from './services.js';

declare module 'fastify' {
  interface FastifyRequest {
    customer: string;
  }
}

async function isActive(request: FastifyRequest, reply: FastifyReply) {
  if (suspended.has(request.customer)) return reply.code(403).send();
}

async function createPayment(request: FastifyRequest, reply: FastifyReply) {
  const { status, body } = await pay(pool, attemptOf(request)!, request.customer, request.body);
  return reply.code(status).send(body);
}

async function createInvitation(request: FastifyRequest, reply: FastifyReply) {
  return reply.code(201).send(await invite(request.customer, (request.body as { email: string }).email));
}

export const app = Fastify();
app.addHook('onRequest', async (request, reply) => {
  request.customer = customerOf(request.headers.authorization);
  if (!request.customer) return reply.code(401).send();
});

if (process.env.TEST_KEYS) app.addHook('onRequest', async (req) => {
  req.headers['idempotency-key'] ??= crypto.randomUUID();
});

const idempotent = idempotency({ pool, scope: (req) => req.customer, mode: 'transaction' });
const EXEMPT = ['/tokens', '/invitations', '/payments'];
app.addHook('onRoute', (route) => {
  const isExempt = EXEMPT.includes(route.url);
  Object.assign(route, idempotent(route, { exempt: () => isExempt }));
});
app.addHook('onRoute', wrapHandler);

const inviting = idempotent({}, { mode: 'attempt', operation: 'app:v1' });
app.post('/invitations', inviting, createInvitation);
const charging = idempotent({}, { mode: 'attempt', operation: 'charge:v1', required: true });
app.post('/payments', charging, createPayment);

app.post<{ Body: { item: string } }>('/orders', { preHandler: isActive }, async (request, reply) => {
  if (readOnly.has(request.customer)) return reply.code(403).send();
  const order = await placeOrder(request.customer, request.body.item);
  afterCommit(request, () => enqueuePacking(order.id));
  return reply.code(201).send(order);
});
app.register(async (tokens) => {
  tokens.post<{ Body: { code: string } }>('/', async (request, reply) => {
    if (!(await checkCode(request.customer, request.body.code))) return reply.code(401).send();
    return reply.code(201).send({ token: randomUUID() });
  });
}, { prefix: '/tokens' });
