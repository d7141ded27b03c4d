// Fastify with node-postgres.
import Fastify from 'fastify';
import pg from 'pg';
import { attemptOf, idempotency, transactionOf, wrapHandler } from 'pg-idempotency/fastify';
import { sendInvitation } from './mail.js';
import { pay } from './payments/handler.js';
import { stopOnSigterm } from './shutdown.js';

declare module 'fastify' {
  interface FastifyRequest {
    customer: string;
  }
}

type NewOrder = { item: string };
type Invitation = { email: string };

const pool = new pg.Pool();
const idempotent = idempotency({ pool, scope: (request) => request.customer, mode: 'transaction' });

const app = Fastify({ logger: { level: 'warn' } });
app.addHook('onRoute', wrapHandler);
app.addHook('onClose', () => pool.end());

// Stands in for real authentication: the bearer token is the customer's name.
app.addHook('onRequest', async (request, reply) => {
  request.customer = request.headers.authorization?.replace('Bearer ', '') ?? '';
  if (!request.customer) return reply.code(401).send();
});

app.post<{ Body: NewOrder }>('/orders', idempotent(), async (request, reply) => {
  const values = [request.customer, request.body.item];
  const { rows } = await transactionOf(request).query('INSERT INTO orders (customer, item) VALUES ($1, $2) RETURNING id', values);
  return reply.code(201).send(rows[0]);
});

const inviting = idempotent({}, { mode: 'attempt', operation: 'app:v1' });

app.post<{ Body: Invitation }>('/invitations', inviting, async (request, reply) => {
  const sql = 'INSERT INTO invitations (customer, email) VALUES ($1, $2) RETURNING id';
  const { rows } = await pool.query(sql, [request.customer, request.body.email]);
  await sendInvitation(request.body.email);
  return reply.code(201).send(rows[0]);
});

const charging = idempotent({}, { mode: 'attempt', operation: 'charge:v1', required: true });

app.post('/payments', charging, async (request, reply) => {
  const attempt = attemptOf(request)!;
  const { status, body } = await pay(pool, attempt, request.customer, request.body);
  return reply.code(status).send(body);
});

if (process.argv[1] === import.meta.filename) {
  await app.listen({ port: Number(process.env.PORT ?? 8000), host: '127.0.0.1' });
  stopOnSigterm(app.server, () => app.close());
}

export { app, idempotent, pool };
