import { randomUUID } from 'node:crypto';
import formbody from '@fastify/formbody';
import multipart from '@fastify/multipart';
import { app, idempotent, pool } from '../../../examples/http/dist/fastify_app.js';
import { createCustomer, follow, VARIANTS } from './probe.js';

async function transaction(sql, end) {
  const client = await pool.connect();
  try {
    for (const statement of ['BEGIN', sql, end]) await client.query(statement);
  } finally {
    client.release();
  }
}

async function handle(request, reply) {
  const { status, headers, body } = await follow(request, { pool, transaction, readBody: () => request.body });
  reply.code(status).headers(headers);
  return body;
}

await app.register(formbody).register(multipart, { limits: { fileSize: 10_000_000 } });
app.addContentTypeParser('*', { parseAs: 'buffer' }, (request, body, done) => done(null, body));
app.addHook('onRequest', async (request, reply) => void reply.header('X-Request-Id', randomUUID()));
for (const [name, options] of Object.entries(VARIANTS)) app.all(`/probe/${name}/:name`, idempotent({}, options), handle);
app.post('/upload', idempotent(), async (request) => (await request.file()).toBuffer());
app.post('/v1/customers', idempotent(), (request) => createCustomer(pool, request));
await app.listen({ port: Number(process.env.PORT), host: '127.0.0.1' });
