// The manual's recipe for tests on PGlite. It needs no server.
import assert from 'node:assert/strict';
import { after, beforeEach, test } from 'node:test';
import { PGlite } from '@electric-sql/pglite';
import { PGLiteSocketServer } from '@electric-sql/pglite-socket';
import pg from 'pg';
import { consume, transactionOf } from 'pg-idempotency';
import { idempotency } from 'pg-idempotency/fetch';
import { reset } from 'pg-idempotency/testing';

const db = await PGlite.create();
const server = new PGLiteSocketServer({ db, port: 0, maxConnections: 10 });
await server.start();
const connectionString = `postgres://postgres@${server.getServerConn()}/postgres`;
const pool = new pg.Pool({ connectionString, max: 1 });

beforeEach(() => reset(pool));
after(() =>
  pool
    .end()
    .then(() => server.stop())
    .then(() => db.close()),
);

await pool.query('CREATE TABLE orders (source text)');
const place = (tx, source) => tx.query('INSERT INTO orders VALUES ($1)', [source]);
const count = async (source) => (await pool.query('SELECT FROM orders WHERE source = $1', [source])).rowCount;

// Every test uses the same key.
for (const mode of ['transaction', 'attempt']) {
  test(`a route in ${mode} mode`, async () => {
    const route = idempotency({ pool, mode, scope: () => 'ada' })(async (request) => {
      await place(transactionOf(request), mode);
      return new Response(null, { status: 201 });
    });
    const seen = [];
    for (const body of ['a', 'a', 'b', 'a', 'b', 'a']) {
      const headers = { 'idempotency-key': 'k' };
      const response = await route(new Request('http://127.0.0.1/', { method: 'POST', headers, body }));
      seen.push(response.headers.has('idempotent-replayed') ? 'replay' : response.status);
    }
    assert.deepEqual([seen, await count(mode)], [[201, 'replay', 422, 'replay', 422, 'replay'], 1]);
  });
}

test('a message', async () => {
  const deliver = (fn, message = {}) => consume(pool, 'shop', 'k', message, (tx) => place(tx, 'message').then(fn));
  await assert.rejects(deliver(assert.fail));
  assert.deepEqual([await deliver(), await deliver()], [true, false]);
  await assert.rejects(deliver(undefined, { other: 1 }), { name: 'RequestMismatchError' });
  assert.equal(await count('message'), 1);
});
