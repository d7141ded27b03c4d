// A handler can read a body that the adapter has received, although the client has left.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { subscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { connect } from 'node:http2';
import { PassThrough } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { describe, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { promisify } from 'node:util';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import multipart from '@fastify/multipart';
import Fastify from 'fastify';
import multer from 'multer';
import { transactionOf } from 'pg-idempotency';
import * as fastify from 'pg-idempotency/fastify';
import { idempotency } from 'pg-idempotency/fetch';
import { count, insert, newPool, until } from './support/database.js';
import { FRAMEWORKS, serve } from './support/servers.js';

const pool = newPool();
const FILE = 'x'.repeat(200_000);
const upload = (file = FILE) => ({
  headers: { 'content-type': 'multipart/form-data; boundary=b' },
  body: `--b\r\nContent-Disposition: form-data; name="file"; filename="a.txt"\r\n\r\n${file}\r\n--b--\r\n`,
});
const extras = { plugins: [multipart] };

let socket;
subscribe('http.server.request.start', (message) => ({ socket } = message));

/** Disconnects the client of the last request, and waits until the server has noticed. */
async function leave(client) {
  const closed = new Promise((resolve) => socket.once('close', resolve));
  client.abort();
  await closed;
}

const web = async (request) => (await request.formData()).get('file').text();
const piped = async ({ request }) =>
  /x+(?=\r\n--b--)/.exec(await buffer((request.raw ?? request).pipe(new PassThrough())))[0];
const READERS = [
  ['express', 'Multer', ({ req, res }) => promisify(multer().single('file'))(req, res).then(() => req.file.buffer)],
  ['express', 'a pipe', piped],
  ['fastify', 'request.file()', async ({ request }) => (await request.file()).toBuffer()],
  ['hono', 'formData()', ({ c }) => web(c.req)],
  ['fetch', 'formData()', ({ request }) => web(request)],
  ['nestjs on express', 'a pipe', piped],
  ['nestjs on fastify', 'request.file()', async ({ request }) => (await request.file()).toBuffer()],
].filter(([framework]) => FRAMEWORKS.includes(framework));

for (const [framework, name, read] of READERS) {
  describe(`${framework} with ${name}`, () => {
    for (const [mode, key] of [['transaction'], ['transaction', 'k'], ['attempt', 'k']]) {
      test(`${mode} mode, ${key ? 'with' : 'without'} a key`, async () => {
        const [customer, client] = [randomUUID(), new AbortController()];
        let file;
        async function handler(context) {
          await leave(client);
          file = String(await read(context));
          await transactionOf(context.request).query(insert(customer));
          context.respond(201);
        }
        const send = await serve(
          framework,
          handler,
          { pool, mode, scope: () => customer, waitTimeoutMs: 60_000 },
          extras,
        );
        await assert.rejects(send({ ...upload(), key, signal: client.signal }));
        await until(() => count(customer));
        assert.equal(file, FILE);
        if (key) assert((await send({ ...upload(), key })).replayed);
      });
    }
  });
}

for (const mode of ['transaction', 'attempt']) {
  test(`${mode} mode: a request whose body is never read reports the disconnect when it ends`, async () => {
    const client = new AbortController();
    let isClosed = false;
    async function handler({ req, respond }) {
      req.on('close', () => (isClosed = true));
      await leave(client);
      respond(201);
    }
    const send = await serve('express', handler, { pool, mode, scope: randomUUID, unusedTransaction: 'ignore' });
    await assert.rejects(send({ ...upload(), key: 'k', signal: client.signal }));
    await until(() => isClosed);
  });

  test(`${mode} mode: an HTTP/2 upload without a Content-Length stays readable`, async (t) => {
    const app = Fastify({ http2: true }).addHook('onRoute', fastify.wrapHandler);
    await app.register(multipart);
    const idempotent = fastify.idempotency({ pool, mode, scope: randomUUID, unusedTransaction: 'ignore' });
    app.post('/', idempotent(), async (request) => (await request.file()).toBuffer());
    const session = connect(await app.listen({ host: '127.0.0.1', port: 0 }));
    t.after(() => (session.destroy(), app.close()));
    const { headers, body } = upload();
    const stream = session.request({ ':method': 'POST', 'idempotency-key': 'k', ...headers }).end(body);
    const [response] = await once(stream, 'response');
    assert.deepEqual([response[':status'], String(await buffer(stream)) === FILE], [200, true]);
  });
}

test('an upload that was discarded before the adapter could keep it holds no connection', async () => {
  const client = new AbortController();
  let reply;
  const preHandler = (request, each) => leave(client).then(() => void (reply = each));
  const options = { pool, mode: 'transaction', scope: randomUUID };
  const send = await serve('fastify', ({ request }) => request.file(), options, { ...extras, route: { preHandler } });
  await assert.rejects(send({ ...upload('x'), signal: client.signal }));
  await until(() => reply?.statusCode === 400);
  assert.equal(pool.idleCount, pool.totalCount);
});

test("the handler can read the body after the Request's clone has been collected", async () => {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc');
  for (const [mode, key] of [['transaction'], ['transaction', 'k'], ['attempt', 'k']]) {
    const headers = key ? { 'idempotency-key': key } : {};
    const request = new Request('http://127.0.0.1/', { method: 'POST', headers, body: 'text' });
    let clone;
    request.clone = () => (clone = new WeakRef(Request.prototype.clone.call(request))).deref();
    async function handler() {
      await transactionOf(request).query('SELECT 1');
      collect();
      await transactionOf(request).query('SELECT 1'); // Finalizers run in a later turn.
      return Response.json([Boolean(clone.deref()), await request.text()]);
    }
    const response = await idempotency({ pool, mode, scope: randomUUID })(handler)(request);
    assert.deepEqual(await response.json(), [false, 'text']);
  }
});

for (const [mode, key] of [['transaction'], ['transaction', 'k'], ['attempt', 'k']]) {
  test(`${mode} mode, ${key ? 'with' : 'without'} a key: an empty body can be read after a disconnect`, async () => {
    const client = new AbortController();
    let body;
    async function handler({ req, respond }) {
      await leave(client);
      body = await buffer(req).catch((error) => error);
      respond(201);
    }
    const send = await serve('express', handler, { pool, mode, scope: randomUUID, unusedTransaction: 'ignore' });
    await assert.rejects(send({ key, body: '', signal: client.signal }));
    await until(() => body);
    assert.equal(body.length, 0);
  });
}

test('without a body, a listener learns of the disconnect at once', async () => {
  const client = new AbortController();
  let isClosed;
  async function handler({ req, respond }) {
    req.on('close', () => (isClosed = true));
    await leave(client);
    await nextTurn();
    isClosed ??= false;
    respond(201);
  }
  const send = await serve('express', handler, { pool, mode: 'transaction', scope: randomUUID });
  await assert.rejects(send({ body: '', signal: client.signal }));
  await until(() => isClosed !== undefined);
  assert(isClosed);
});

test('without a key, an HTTP/2 upload of unknown length arrives before the transaction begins', async (t) => {
  const own = newPool();
  const app = Fastify({ http2: true });
  await app.register(multipart);
  let isReached = false;
  const idempotent = fastify.idempotency({ pool: own, mode: 'transaction', scope: randomUUID });
  app.post('/', idempotent({ preHandler: async () => void (isReached = true) }), async (request) =>
    request.isMultipart() ? (await request.file()).toBuffer() : 'empty',
  );
  const session = connect(await app.listen({ host: '127.0.0.1', port: 0 }));
  t.after(() => (session.destroy(), app.close()));
  const { headers, body } = upload();
  const stream = session.request({ ':method': 'POST', ...headers });
  stream.write(body.slice(0, 100));
  await until(() => isReached);
  const connections = own.totalCount;
  assert.deepEqual([String(await buffer(stream.end(body.slice(100)))) === FILE, connections], [true, 0]);
  assert.equal(String(await buffer(session.request({ ':method': 'POST' }).end())), 'empty');
});
