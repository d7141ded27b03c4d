// A handler can read a body that the adapter has received, although the client has left.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { subscribe } from 'node:diagnostics_channel';
import { PassThrough } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { describe, test } from 'node:test';
import { promisify } from 'node:util';
import multipart from '@fastify/multipart';
import multer from 'multer';
import { transactionOf } from 'pg-idempotency';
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
