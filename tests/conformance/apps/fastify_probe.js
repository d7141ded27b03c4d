import { randomUUID } from 'node:crypto';
import formbody from '@fastify/formbody';
import multipart from '@fastify/multipart';
import Fastify from 'fastify';
import { wrapHandler } from 'pg-idempotency/fastify';
import { app as example, idempotent, pool } from '../../../examples/http/typescript/dist/fastify_app.js';
import { createCustomer, follow, VARIANTS } from './probe.js';
import { gateOf, traced } from './traced.js';

function http2Application() {
  return Fastify({ http2: true, logger: { level: 'warn' } })
    .addHook('onRoute', wrapHandler)
    .addHook('onRequest', async (request) => void (request.customer = request.headers.authorization.replace('Bearer ', '')));
}

const app = process.env.HTTP2 ? http2Application() : example;

async function handle(request, reply, mode) {
  const readBody = async () => (request.isMultipart() ? (await request.file()).toBuffer() : request.body);
  const { status, headers, body } = await follow(request, { appPool: pool, mode, readBody });
  reply.code(status).headers(headers);
  return body;
}

await app.register(formbody).register(multipart, { limits: { fileSize: 10_000_000 } });
app.addContentTypeParser('*', { parseAs: 'buffer' }, (request, body, done) => done(null, body));
app.addContentTypeParser('text/csv', (request, stream, done) => done(null, stream));
app.addHook('onRequest', async (request, reply) => void reply.header('X-Request-Id', randomUUID()));
app.addHook('onRequest', async (request) => gateOf(request.raw));
for (const [name, options] of Object.entries(VARIANTS)) {
  const route = idempotent({ bodyLimit: 20_000_000 }, options);
  app.all(`/probe/${name}/:name`, route, (request, reply) => handle(request, reply, options.mode));
}
app.post('/upload', idempotent(), async (request) => (await request.file()).toBuffer());
app.post('/v1/customers', idempotent(), (request) => createCustomer(request));
traced(app.server);
await app.listen({ port: Number(process.env.PORT), host: '127.0.0.1' });
