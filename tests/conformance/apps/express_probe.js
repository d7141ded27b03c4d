import { randomUUID } from 'node:crypto';
import { buffer } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { TransactionRollbackError } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import express from 'express';
import multer from 'multer';
import { app, idempotent, pool } from '../../../examples/http/typescript/dist/express_app.js';
import { createCustomer, follow, VARIANTS } from './probe.js';
import { gateOf, traced } from './traced.js';

async function transaction(pool, sql, end) {
  try {
    await drizzle({ client: pool }).transaction(async (tx) => {
      await tx.execute(sql);
      if (end === 'rollback') tx.rollback();
    });
  } catch (error) {
    if (!(error instanceof TransactionRollbackError)) throw error;
  }
}

async function handle(req, res, mode) {
  const { status, headers, body } = await follow(req, { appPool: pool, mode, transaction, readBody: () => buffer(req) });
  res.status(status).set(headers);
  if (Buffer.isBuffer(body)) res.send(body);
  else await pipeline(body, res);
}

app.use((req, res, next) => {
  res.set('X-Request-Id', randomUUID());
  if (gateOf(req)) gateOf(req).then(next);
  else next();
});
const parsers = express.Router().use(express.urlencoded(), express.raw(), multer().any());
app.use((req, res, next) => (req.get('X-Read') ? parsers(req, res, next) : next()));
for (const [name, options] of Object.entries(VARIANTS)) {
  app.all(`/probe/${name}/:name`, idempotent((req, res) => handle(req, res, options.mode), options));
}
app.use(['/eu', '/us'], express.Router().post('/probe/default/:name', idempotent((req, res) => handle(req, res))));
app.post('/upload', multer().single('file'), idempotent((req, res) => res.send(req.file.buffer)));
app.post('/v1/customers', express.urlencoded(), idempotent(async (req, res) => res.json(await createCustomer(req))));
traced(app.listen(Number(process.env.PORT), '127.0.0.1'));
