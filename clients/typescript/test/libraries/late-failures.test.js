// A query that the callback has left running fails, which turns the library's COMMIT into a rollback.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { attempt, consume, once } from 'pg-idempotency';
import { connection, count, insert } from '../support/database.js';
import { collectWarnings } from '../support/warnings.js';
import { openLibraries } from './objects.js';
import { prisma } from './prisma/support.js';

const { drivers } = await openLibraries(connection);
const LIBRARIES = {
  Knex: [drivers.knexDriver, (tx, text) => tx.raw(text)],
  TypeORM: [drivers.typeormDriver, (tx, text) => tx.query(text)],
  Sequelize: [drivers.sequelizeDriver, (transaction, text) => transaction.sequelize.query(text, { transaction })],
  Prisma: [prisma, (tx, text) => tx.$executeRawUnsafe(text)],
};
const CALLS = {
  once: (db, scope, work) => once(db, scope, 'work:v1', 'k', {}, work),
  consume: (db, scope, work) => consume(db, scope, 'm', null, work),
  record: (db, scope, record) => attempt(db, scope, 'book:v1', 'k', {}, () => 'paid', { record }),
};

for (const [library, [db, query]] of Object.entries(LIBRARIES)) {
  for (const [name, call] of Object.entries(CALLS)) {
    test(`${library}: ${name} succeeds only if its work has committed`, async (t) => {
      collectWarnings(t);
      // The number of reads decides whether the failure precedes the package's last statement, or follows it.
      for (const reads of [0, 1, 2]) {
        const scope = randomUUID();
        async function audit(tx) {
          if (!reads) await setImmediate(); // Prisma would batch it with the package's statement.
          for (let n = 0; n < reads; n++) await query(tx, 'SELECT 1');
          await query(tx, 'SELECT 1 / 0');
        }
        async function work(tx) {
          await query(tx, insert(scope));
          audit(tx).catch(() => {});
        }
        const [{ status }] = await Promise.allSettled([call(db, scope, work)]);
        assert.equal(await count(scope), status === 'fulfilled' ? 1 : 0, `after ${reads} reads`);
      }
    });
  }
}

test('Prisma: an error that has not aborted the transaction does not fail the call', async () => {
  const scope = randomUUID();
  await CALLS.consume(prisma, scope, async (tx) => {
    await assert.rejects(tx.orders.findFirstOrThrow({ where: { id: -1 } }));
    await assert.rejects(tx.$transaction((inner) => inner.$queryRawUnsafe('SELECT 1 / 0')));
    await tx.$executeRawUnsafe(insert(scope));
  });
  assert.equal(await count(scope), 1);
});
