import { randomUUID } from 'node:crypto';
import formbody from '@fastify/formbody';
import multipart from '@fastify/multipart';
import { app, idempotent, pool } from '../../../examples/http/dist/fastify_app.js';
import { createCustomer, follow, VARIANTS } from './probe.js';

async function handle(request, reply, mode) {
  const readBody = async () => (request.isMultipart() ? (await request.file()).toBuffer() : request.body);
  const { status, headers, body } = await follow(request, { appPool: pool, mode, readBody });
  reply.code(status).headers(headers);
  return body;
}

await app.register(formbody).register(multipart, { limits: { fileSize: 10_000_000 } });
app.addContentTypeParser('*', { parseAs: 'buffer' }, (request, body, done) => done(null, body));
app.addHook('onRequest', async (request, reply) => void reply.header('X-Request-Id', randomUUID()));
for (const [name, options] of Object.entries(VARIANTS)) {
  const route = idempotent({ bodyLimit: 20_000_000 }, options);
  app.all(`/probe/${name}/:name`, route, (request, reply) => handle(request, reply, options.mode));
}
app.post('/upload', idempotent(), async (request) => (await request.file()).toBuffer());
app.post('/v1/customers', idempotent(), (request) => createCustomer(request));
await app.listen({ port: Number(process.env.PORT), host: '127.0.0.1' });
