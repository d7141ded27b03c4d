// classify() recognizes the errors of the application's own queries, in the form that each library gives them.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { describe, test } from 'node:test';
import { drizzle } from 'drizzle-orm/node-postgres';
import { drizzle as drizzleOnPostgresJs } from 'drizzle-orm/postgres-js';
import express from 'express';
import { classify, InsufficientBalanceError, InvalidArgumentError, UnavailableError } from 'pg-idempotency';
import { captureBody, idempotency } from 'pg-idempotency/express';
import postgres from 'postgres';
import { atEnd, connection, newPool } from '../support/database.js';
import { prisma } from './prisma/support.js';

const pool = newPool();
const sql = postgres(connection);
atEnd(() => sql.end());

const OVERDRAW = "SELECT idempotency.debit_once(1, 'k', 100)::text";
await pool.query(`
  INSERT INTO idempotency.account VALUES (1, 0);
  CREATE FUNCTION charge() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN PERFORM idempotency.debit_once(1, 'k', 100); RETURN NEW; END $$;
  CREATE TRIGGER charge BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION charge()`);

const errorOf = (query) => query.then(assert.fail, (error) => error);

for (const [library, run] of Object.entries({
  'node-postgres': (text) => pool.query(text),
  'postgres.js': (text) => sql.unsafe(text),
  Drizzle: (text) => drizzle({ client: pool }).execute(text),
  'Drizzle on postgres.js': (text) => drizzleOnPostgresJs({ client: sql }).execute(text),
  Prisma: (text) => prisma.$queryRawUnsafe(text),
})) {
  describe(library, () => {
    for (const [problem, statement, type] of [
      ['an insufficient balance', OVERDRAW, InsufficientBalanceError],
      ['an unacceptable value', "SELECT 'many'::int", InvalidArgumentError],
      ['a deadlock', "SELECT fail('40P01')::text", UnavailableError],
    ]) {
      test(`${problem} is ${type.name}`, async () => {
        assert.ok(classify(await errorOf(run(statement))) instanceof type);
      });
    }

    test("the application's own P0001 is not recognized", async () => {
      assert.equal(classify(await errorOf(run("SELECT fail('P0001')::text"))), undefined);
    });
  });
}

test("Prisma: an insufficient balance in a model's trigger is recognized", async () => {
  const error = await errorOf(prisma.orders.create({ data: { customer: 'ada', item: 'lamp' } }));
  assert.ok(classify(error) instanceof InsufficientBalanceError);
});

test("the package's error is returned as it is", () => {
  const error = new InsufficientBalanceError();
  assert.equal(classify(error), error);
});

test('a value that no query has thrown is not recognized', () => {
  const unrelated = [
    new Error('failed'),
    { meta: null },
    { meta: { code: '40001', message: 1 } },
    'P0001',
    null,
    undefined,
  ];
  for (const value of unrelated) assert.equal(classify(value), undefined);
});

test("Prisma's error still reaches the error middleware after the handler has classified it", async () => {
  const idempotent = idempotency({ pool, scope: randomUUID, mode: 'transaction', log() {} });
  async function handler() {
    const error = await errorOf(prisma.$queryRawUnsafe(OVERDRAW));
    classify(error);
    throw error;
  }
  const server = express()
    .use(captureBody)
    .post('/', idempotent(handler))
    .use((error, _req, res, next) => (error.code === 'P2010' ? res.sendStatus(402) : next(error)))
    .listen(0, '127.0.0.1');
  await once(server, 'listening');
  atEnd(() => server.close().closeAllConnections());
  const url = `http://127.0.0.1:${server.address().port}/`;
  assert.equal((await fetch(url, { method: 'POST', headers: { 'idempotency-key': 'k' } })).status, 402);
});
