// The Express application, on a node-postgres pool. See processes.py.
import { createHash } from 'node:crypto';
import express from 'express';
import { attempt, load, once, pool, row } from './by_hand.js';

const { BY_HAND, CALL, PORT } = process.env;
const [app, limit, mode] = [express(), '16mb', CALL.replace('_mode', '')];
const insert = (db, request) => row(db, 'insert', request.body.item);

if (BY_HAND) {
  const verify = (request, _, bytes) => (request.digest = createHash('sha256').update(bytes).digest('hex'));
  app.post('/orders', express.json({ limit, verify }), async (request, response) => {
    const sent = { method: request.method, path: request.url, body: request.digest };
    const work = (db = pool) => insert(db, request);
    response.status(201).json(await (mode === 'attempt' ? attempt : once)(request.get('Idempotency-Key'), sent, work));
  });
} else {
  const { captureBody, idempotency, transactionOf } = await load('express');
  const create = async (request, response) => {
    response.status(201).json(await insert(mode === 'attempt' ? pool : transactionOf(request), request));
  };
  app.post('/orders', captureBody, express.json({ limit }), idempotency({ pool, scope: () => 'ada', mode })(create));
}
app.listen(Number(PORT), '127.0.0.1').keepAliveTimeout = 0;
