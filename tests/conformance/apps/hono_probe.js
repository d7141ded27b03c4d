import { randomUUID } from 'node:crypto';
import http2 from 'node:http2';
import { Readable } from 'node:stream';
import { serve } from '@hono/node-server';
import { HTTPException } from 'hono/http-exception';
import { app, idempotent, pool } from '../../../examples/http/typescript/dist/hono_app.js';
import { createCustomer, follow, VARIANTS } from './probe.js';
import { gateOf, traced } from './traced.js';

async function handle(c, mode) {
  const readBody = async () => Buffer.from(await c.req.arrayBuffer());
  const { status, headers, body } = await follow(c, { appPool: pool, mode, header: c.req.header('X-Plan'), readBody }).catch((error) => {
    throw error.statusCode ? new HTTPException(error.statusCode) : error;
  });
  if (body instanceof Readable) return c.body(ReadableStream.from(body), status, headers);
  return c.body(body.length ? body : null, status, headers);
}

app.use(async (c, next) => {
  c.header('X-Request-Id', randomUUID());
  await gateOf(c.env.incoming);
  if (c.req.header('X-Read')) await c.req.arrayBuffer();
  return next();
});
for (const [name, options] of Object.entries(VARIANTS)) {
  app.all(`/probe/${name}/:name`, idempotent(options), (c) => handle(c, options.mode));
}
app.post('/upload', idempotent(), async (c) => c.body((await c.req.parseBody()).file.stream()));
app.post('/v1/customers', idempotent(), async (c) =>
  c.json(await createCustomer(c, c.get('customer'), await c.req.parseBody())),
);
const createServer = process.env.HTTP2 && http2.createServer;
traced(serve({ fetch: app.fetch, createServer, port: Number(process.env.PORT), hostname: '127.0.0.1' }));
