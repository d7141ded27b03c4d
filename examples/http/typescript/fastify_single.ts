// A Fastify application with one protected route. POST /unprotected ignores the key.
import Fastify, { type FastifyReply, type FastifyRequest } from 'fastify';
import { idempotency, wrapHandler } from 'pg-idempotency/fastify';
import { customerOf } from './access.js';
import { placeOrder, pool } from './services.js';

declare module 'fastify' {
  interface FastifyRequest {
    customer: string;
  }
}

async function createOrder(request: FastifyRequest, reply: FastifyReply) {
  return reply.code(201).send(await placeOrder(request.customer, (request.body as { item: string }).item));
}

export const app = Fastify();
app.addHook('onRequest', async (request, reply) => {
  request.customer = customerOf(request.headers.authorization);
  if (!request.customer) return reply.code(401).send();
});

const idempotent = idempotency({ pool, scope: (req) => req.customer, mode: 'transaction' });
app.addHook('onRoute', wrapHandler);
app.post('/orders', idempotent(), createOrder);
app.post('/unprotected', createOrder);
