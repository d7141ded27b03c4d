// An application's test can replace the timers and never advance them.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { transactionOf } from 'pg-idempotency';
import { count, insert, newPool } from './support/database.js';
import { FRAMEWORKS, serve } from './support/servers.js';

const pool = newPool();
const require = createRequire(import.meta.url);

for (const framework of FRAMEWORKS) {
  for (const mode of ['transaction', 'attempt']) {
    test(`${framework} responds in ${mode} mode while setImmediate is fake`, { timeout: 60_000 }, async (t) => {
      const customer = randomUUID();
      async function handler({ request, respond }) {
        const client = await transactionOf(request).connect();
        await client.query(insert(customer));
        respond(201);
        await client.query('SELECT 1');
        client.release();
      }
      const send = await serve(
        framework,
        handler,
        { pool, mode, scope: () => customer, waitTimeoutMs: 60_000 },
        { plugins: [(await import('@fastify/multipart')).default] },
      );
      // Vitest replaces the function in these three places.
      t.mock.method(globalThis, 'setImmediate', () => {});
      t.mock.method(require('node:timers'), 'setImmediate', () => {});
      t.mock.method(require('node:timers/promises'), 'setImmediate', () => new Promise(() => {}));
      const form = {
        headers: { 'content-type': 'multipart/form-data; boundary=b' },
        body: '--b\r\nContent-Disposition: form-data; name="a"\r\n\r\n1\r\n--b--\r\n',
      };
      for (const request of [{}, { key: 'a' }, { key: 'a' }, form, { ...form, key: 'b' }]) {
        assert.equal((await send(request)).status, 201);
      }
      assert.equal(await count(customer), 4);
    });
  }
}
