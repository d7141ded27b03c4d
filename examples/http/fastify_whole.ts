// A Fastify application that one adapter protects as a whole.
import { randomUUID } from 'node:crypto';
import Fastify, { type FastifyReply, type FastifyRequest } from 'fastify';
import { attemptOf, idempotency, wrapHandler } from 'pg-idempotency/fastify';
import { customerOf, readOnly, suspended } from './access.js';
import { changeOrder, pool } from './orders.js';
import { pay } from './payments/handler.js';

declare module 'fastify' {
  interface FastifyRequest {
    customer: string;
  }
}

type Change = { Params: { id: string }; Body: { item: string } };

async function isActive(request: FastifyRequest, reply: FastifyReply) {
  if (suspended.has(request.customer)) return reply.code(403).send();
}

async function createPayment(request: FastifyRequest, reply: FastifyReply) {
  const { status, body } = await pay(pool, attemptOf(request)!, request.customer, request.body);
  return reply.code(status).send(body);
}

export const app = Fastify();
app.addHook('onRequest', async (request, reply) => {
  request.customer = customerOf(request.headers.authorization);
  if (!request.customer) return reply.code(401).send();
});

const idempotent = idempotency({ pool, scope: (req) => req.customer, mode: 'attempt' });
app.addHook('onRoute', (route) => {
  const isExempt = ['/tokens', '/payments'].includes(route.url);
  const exempt = () => isExempt;
  Object.assign(route, idempotent(route, { operation: 'app:v1', exempt }));
});
app.addHook('onRoute', wrapHandler);
const charging = idempotent({}, { operation: 'charge:v1', required: true });
app.post('/payments', charging, createPayment);

app.patch<Change>('/orders/:id', { preHandler: isActive }, async (request, reply) => {
  if (readOnly.has(request.customer)) return reply.code(403).send();
  return changeOrder(request.customer, request.params.id, request.body.item);
});
app.register(async (tokens) => {
  tokens.post('/', (_request, reply) => reply.code(201).send({ token: randomUUID() }));
}, { prefix: '/tokens' });
