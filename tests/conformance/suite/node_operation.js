// The program that test_node_operation.py runs: an example application with the recipes shutdown.ts and observe.ts.
// POST /work in attempt mode waits for the advisory lock in the header X-Lock, with X-Early after it has responded, and
// then creates an order. Each span is printed when it ends.
import { createRequire } from 'node:module';
import { context, trace } from '@opentelemetry/api';
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks';
import { HttpInstrumentation } from '@opentelemetry/instrumentation-http';
import { TracerProvider } from '@opentelemetry/sdk-trace';
import { register } from 'prom-client';
import { onOutcome } from '../../../examples/http/typescript/dist/observe.js';
import { stopOnSigterm } from '../../../examples/http/typescript/dist/shutdown.js';

const [framework, limitMs] = process.argv.slice(2);
const onEnd = ({ attributes }) => console.log(JSON.stringify({ span: attributes }));
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [{ onStart() {}, onEnd }] }));
new HttpInstrumentation();
createRequire(import.meta.url)('http'); // The instrumentation patches a module when it is required.

const example = await import(
  `../../../examples/http/typescript/dist/${framework === 'fetch' ? 'hono' : framework}_app.js`
);
const { app, idempotent, pool } = example;
const options = { mode: 'attempt', onOutcome };
const port = Number(process.env.PORT);

async function work(customer, headers, respond) {
  if (headers['x-early']) respond();
  await pool.query('SELECT pg_advisory_xact_lock_shared($1)', [headers['x-lock']]);
  await pool.query("INSERT INTO orders (customer, item) VALUES ($1, 'lamp')", [customer]);
  if (!headers['x-early']) respond();
}

/** A handler that returns its response can continue only while it writes the body. */
const streamed = (customer, request) =>
  new Promise((resolve, reject) => {
    const { readable, writable } = new TransformStream();
    const respond = () => resolve(new Response(readable, { status: 201 }));
    work(customer, Object.fromEntries(request.headers), respond).then(() => writable.close(), reject);
  });

async function serve(fetch) {
  const server = (await import('@hono/node-server')).serve({ fetch, port, hostname: '127.0.0.1' });
  return [server, () => pool.end()];
}

const onExpress = (req, res) => work(req.customer, req.headers, () => res.status(201).end());

const SERVERS = {
  express() {
    app.post('/work', idempotent(onExpress, options));
    return [app.listen(port, '127.0.0.1'), () => pool.end()];
  },
  async fastify() {
    app.post('/work', idempotent({}, options), (req, reply) => work(req.customer, req.headers, () => reply.code(201).send()));
    await app.listen({ port, host: '127.0.0.1' });
    return [app.server, () => app.close()];
  },
  hono: () => serve(app.post('/work', idempotent(options), (c) => streamed(c.get('customer'), c.req.raw)).fetch),
  async fetch() {
    const { idempotency } = await import('pg-idempotency/fetch');
    const scope = (request) => request.headers.get('authorization').replace('Bearer ', '');
    return serve(idempotency({ pool, scope, ...options })((request) => streamed(scope(request), request)));
  },
  async nestjs() {
    const { Controller, Module, Post, Req, Res, UseGuards, UseInterceptors } = await import('@nestjs/common');
    const { NestFactory } = await import('@nestjs/core');
    const { captureBody, IdempotencyInterceptor } = await import('pg-idempotency/nestjs');
    class Work {
      run(req, res) {
        return onExpress(req, res);
      }
    }
    class Application {}
    const method = [Work.prototype, 'run', Object.getOwnPropertyDescriptor(Work.prototype, 'run')];
    Req()(Work.prototype, 'run', 0);
    Res()(Work.prototype, 'run', 1);
    Post('work')(...method);
    UseGuards(example.authentication)(...method);
    UseInterceptors(new IdempotencyInterceptor({ pool, scope: (req) => req.customer, ...options }))(...method);
    Controller()(Work);
    Module({ imports: [example.ShopModule], controllers: [Work] })(Application);
    const nest = await NestFactory.create(Application, { logger: ['error'] });
    await nest.use(captureBody).listen(port, '127.0.0.1');
    return [nest.getHttpServer(), () => nest.close()];
  },
};

const [server, close] = await SERVERS[framework]();
async function closeAndReport() {
  await close();
  console.log(JSON.stringify({ ended: pool.ended, metrics: await register.metrics() }));
}
stopOnSigterm(server, closeAndReport, Number(limitMs));
server.on('close', () => console.log('closed'));
if (!server.listening) await new Promise((resolve) => server.once('listening', resolve));
console.log('listening');
