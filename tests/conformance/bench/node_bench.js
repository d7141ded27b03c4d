import { Idempotency } from '@node-idempotency/core';
import { RedisStorageAdapter } from '@node-idempotency/storage-adapter-redis';
import express from 'express';
import Fastify from 'fastify';
import pg from 'pg';

const { APP, MODE, PORT, REDIS_URL } = process.env;
const options = {
  transaction: { mode: 'transaction' },
  shared: { mode: 'transaction' },
  prepared: { mode: 'transaction', preparedStatements: true },
  attempt: { mode: 'attempt' },
}[MODE];
const adapter = options && (await import(`pg-idempotency/${APP}`));
const pool = MODE === 'shared' ? adapter.transactionalPool(new pg.Pool()) : new pg.Pool();
const idempotent = adapter?.idempotency({ pool, scope: () => 'ada', ...options });

async function insert(db, { body }) {
  const { rows } = await db.query("INSERT INTO orders VALUES (DEFAULT, 'ada', $1) RETURNING id", [body.item]);
  return rows[0];
}

async function create(request) {
  const client = await pool.connect();
  await client.query('BEGIN');
  const order = await insert(client, request);
  await client.query('COMMIT');
  client.release();
  return order;
}

async function withPeer() {
  const { protocol, pathname: path } = new URL(REDIS_URL);
  const storage = new RedisStorageAdapter(protocol === 'unix:' ? { socket: { path } } : { url: REDIS_URL });
  await storage.connect();
  const peer = new Idempotency(storage);
  return async ({ method, headers, body, url }) => {
    const request = { method, headers, body, path: url };
    const stored = await peer.onRequest(request);
    if (stored) return stored.body;
    const order = await create(request);
    await peer.onResponse(request, { body: order, additional: { status: 201 } });
    return order;
  };
}

const inTransaction = (request) => insert(adapter.transactionOf(request), request);
const MODES = {
  plain: create,
  attempt: create,
  transaction: inTransaction,
  prepared: inTransaction,
  shared: (request) => insert(pool, request),
};
const work = MODE === 'peer' ? await withPeer() : MODES[MODE];
const handler = async (request, response) => void response.status(201).send(await work(request));

if (APP === 'express') {
  const route = adapter ? [adapter.captureBody, express.json(), idempotent(handler)] : [express.json(), handler];
  express().post('/bench', route).listen(Number(PORT), '127.0.0.1');
} else {
  const app = MODE === 'attempt' ? Fastify().addHook('onRoute', adapter.wrapHandler) : Fastify();
  await app.post('/bench', idempotent?.() ?? {}, handler).listen({ port: Number(PORT), host: '127.0.0.1' });
}
