// Responses on @hono/node-server with its default replacement of the global Response, which adds a Content-Length to a
// complete body. Node's client rejects a response that also has Transfer-Encoding, or whose length is wrong.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { serve } from '@hono/node-server';
import { Hono } from 'hono';
import { streamSSE, streamText } from 'hono/streaming';
import * as forFetch from 'pg-idempotency/fetch';
import * as forHono from 'pg-idempotency/hono';
import { clientOf } from './servers.js';
import { newScope } from './support.js';

const chunked = (body, headers) => () =>
  new Response(new Blob([body]).stream(), { headers: { 'transfer-encoding': 'chunked', ...headers } });
const HANDLERS = {
  streamText: (c) => streamText(c, (stream) => stream.write('done')),
  streamSSE: (c) => streamSSE(c, (stream) => stream.writeSSE({ data: 'done' })),
  chunked: chunked('done'),
  empty: chunked(''),
  trailer: chunked('done', { trailer: 'x-sum' }),
};

for (const mode of ['attempt', 'transaction']) {
  for (const [name, handler] of Object.entries(HANDLERS)) {
    test(`${mode} mode, ${name}: the response and its replay equal the response without a key`, async () => {
      const { options } = newScope({ mode, unusedTransaction: 'ignore' });
      const app = new Hono().use(forHono.captureResponse).post('/plain', handler);
      app.post('/hono', forHono.idempotency(options)(), handler);
      app.post('/fetch', (c) => forFetch.idempotency(options)(() => handler(c))(c.req.raw));
      const send = await clientOf(serve({ fetch: app.fetch, port: 0, hostname: '127.0.0.1' }));
      const { status, body } = await send({ path: '/plain', key: null });
      for (const path of ['/hono', '/fetch']) {
        for (const replayed of [false, true]) {
          const response = await send({ path, key: path });
          assert.deepEqual([response.status, response.body, response.replayed], [status, body, replayed]);
        }
      }
    });
  }
}
