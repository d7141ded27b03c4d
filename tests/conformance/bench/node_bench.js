import { createHash } from 'node:crypto';
import { Idempotency } from '@node-idempotency/core';
import { RedisStorageAdapter } from '@node-idempotency/storage-adapter-redis';
import express from 'express';
import Fastify from 'fastify';
import pg from 'pg';

const { APP, MODE, PORT, REDIS_URL } = process.env;
const adapter = ['transaction', 'attempt'].includes(MODE) ? await import(`pg-idempotency/${APP}`) : undefined;
const pool = new pg.Pool();
const idempotent = adapter?.idempotency({ pool, scope: () => 'ada', mode: MODE });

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

/** Sends the package's statements in four round trips, with a naive fingerprint and no error handling. */
async function byHand(request) {
  const { method, url: path, headers, body } = request;
  const key = headers['idempotency-key'];
  const digest = createHash('sha256').update(JSON.stringify(body)).digest('hex');
  const fingerprint = JSON.stringify({ method, path, query: `form:${digest}`, body: `json:${digest}` });
  const client = await pool.connect();
  const [, { rows }] = await client.query(
    'BEGIN; SELECT state, replayed, response::text AS response, http_status AS status FROM idempotency.reserve_request(' +
      `'ada', 'http:v1', ${pg.escapeLiteral(key)}, ${pg.escapeLiteral(fingerprint)}, '0'); SAVEPOINT handler`,
  );
  let order;
  if (rows[0].replayed) {
    order = JSON.parse(Buffer.from(JSON.parse(rows[0].response).body, 'base64'));
  } else {
    order = await insert(client, request);
    const stored = Buffer.from(JSON.stringify(order)).toString('base64');
    const response = { version: 1, headers: ['content-type: application/json; charset=utf-8'], body: stored };
    const values = ['ada', 'http:v1', key, JSON.stringify(response), 201];
    await client.query('SELECT state FROM idempotency.complete_request($1, $2, $3, $4, $5)', values);
  }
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
const MODES = { plain: create, attempt: create, hand: byHand, transaction: inTransaction };
const work = MODE === 'peer' ? await withPeer() : MODES[MODE];
const handler = async (request, response) => void response.status(201).send(await work(request));

if (APP === 'express') {
  const route = adapter ? [adapter.captureBody, express.json(), idempotent(handler)] : [express.json(), handler];
  express().post('/bench', route).listen(Number(PORT), '127.0.0.1');
} else {
  const app = MODE === 'attempt' ? Fastify().addHook('onRoute', adapter.wrapHandler) : Fastify();
  await app.post('/bench', idempotent?.() ?? {}, handler).listen({ port: Number(PORT), host: '127.0.0.1' });
}
