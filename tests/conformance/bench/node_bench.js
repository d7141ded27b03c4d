import { Idempotency } from '@node-idempotency/core';
import { RedisStorageAdapter } from '@node-idempotency/storage-adapter-redis';
import express from 'express';
import Fastify from 'fastify';
import pg from 'pg';

const { APP, MODE, PORT, REDIS_SOCKET } = process.env;
const adapter = MODE === 'package' ? await import(`pg-idempotency/${APP}`) : undefined;
const pool = adapter?.transactionalPool(new pg.Pool()) ?? new pg.Pool();
const idempotent = adapter?.idempotency({ pool, scope: () => 'ada' });

async function create({ body }) {
  const client = await pool.connect();
  await client.query('BEGIN');
  const { rows } = await client.query("INSERT INTO orders VALUES (DEFAULT, 'ada', $1) RETURNING id", [body.item]);
  await client.query('COMMIT');
  client.release();
  return rows[0];
}

async function withPeer() {
  const storage = new RedisStorageAdapter({ socket: { path: REDIS_SOCKET } });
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

const work = MODE === 'peer' ? await withPeer() : create;
const handler = async (request, response) => void response.status(201).send(await work(request));

if (APP === 'express') {
  const route = adapter ? [adapter.captureBody, express.json(), idempotent(handler)] : [express.json(), handler];
  express().post('/bench', route).listen(Number(PORT), '127.0.0.1');
} else {
  await Fastify().post('/bench', idempotent?.() ?? {}, handler).listen({ port: Number(PORT), host: '127.0.0.1' });
}
