// attempt() with each library, when the database becomes unavailable during the provider call.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { PrismaPg } from '@prisma/adapter-pg';
import { drizzle } from 'drizzle-orm/node-postgres';
import { CompiledQuery } from 'kysely';
import { attempt, consume, NotPerformedError } from 'pg-idempotency';
import { fromDrizzle } from 'pg-idempotency/drizzle';
import { gate } from '../attempt/support.js';
import { admin, count, insert, newPool, select, until } from '../support/database.js';
import { close, rejectWith, startOutageProxy } from '../support/outage.js';
import { collectWarnings } from '../support/warnings.js';
import { openLibraries } from './objects.js';
import { PrismaClient } from './prisma/client/index.js';

const CONNECTIONS = 5;
const prismaOn = (pool) => new PrismaClient({ adapter: new PrismaPg(pool), transactionOptions: { maxWait: 60_000 } });

/** How to get each library's database, and how it runs a statement. */
const LIBRARIES = {
  'node-postgres': [({ pool }) => pool, (tx, text) => tx.query(text)],
  Drizzle: [({ pool }) => fromDrizzle(drizzle({ client: pool })), (tx, text) => tx.execute(text)],
  Prisma: [({ pool }) => prismaOn(pool), (tx, text) => tx.$executeRawUnsafe(text)],
  Kysely: [({ kyselyDriver }) => kyselyDriver, (tx, text) => tx.executeQuery(CompiledQuery.raw(text))],
  Knex: [({ knexDriver }) => knexDriver, (tx, text) => tx.raw(text)],
  'Knex, ignoring a failed BEGIN': [({ knex }) => uncheckedDriver(knex), (tx, text) => tx.raw(text)],
  TypeORM: [({ typeormDriver }) => typeormDriver, (tx, text) => tx.query(text)],
  Sequelize: [({ sequelizeDriver }) => sequelizeDriver, (tx, text) => tx.sequelize.query(text, { transaction: tx })],
  'postgres.js': [({ postgresJsDriver }) => postgresJsDriver, (tx, text) => tx.unsafe(text)],
};

/** Applications have copied this driver from the manual of 0.11.0. */
const uncheckedDriver = (knex) => ({
  transaction: (work) =>
    knex.transaction((tx) =>
      work(tx, async (...query) => (await (await tx.client.acquireConnection()).query(...query)).rows),
    ),
});

const stateOf = (scope) => select("SELECT state FROM idempotency.find_attempt($1, 'book:v1', 'k')", scope);

// The next three commits of an outcome fail after `setval('conflicts', 1, false)`.
await admin.query(`
  CREATE SEQUENCE conflicts START 4;
  CREATE FUNCTION conflict() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = public, pg_temp AS
    $$ BEGIN PERFORM fail('40001') WHERE nextval('conflicts') <= 3; RETURN NULL; END $$;
  CREATE CONSTRAINT TRIGGER conflict AFTER UPDATE ON idempotency.idempotency_record INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.state = 'completed' AND NEW.operation = 'book:v1') EXECUTE FUNCTION conflict()`);

/** Opens the pool's connections, with transactions that wait for each other. */
function fill(database) {
  const full = gate();
  let open = 0;
  const hold = () => (++open === CONNECTIONS ? full.open() : full);
  return Promise.all(Array.from({ length: CONNECTIONS }, () => consume(database, 'fill', randomUUID(), null, hold)));
}

for (const [name, [choose, execute]] of Object.entries(LIBRARIES)) {
  test(name, async (t) => {
    const proxy = await startOutageProxy();
    const libraries = await openLibraries(proxy.connection);
    const pool = newPool({ ...proxy.connection, max: CONNECTIONS, connectionTimeoutMillis: 60_000 });
    const database = choose({ ...libraries.drivers, knex: libraries.knex, pool });
    const call = (scope, fn, options) => attempt(database, scope, 'book:v1', 'k', {}, fn, options);
    t.mock.method(console, 'warn', () => {}); // Sequelize reports each failed ROLLBACK.

    await t.test('a response outlasts a pool of dead connections and a restart, and record runs once', async (t) => {
      const scope = randomUUID();
      collectWarnings(t);
      const provider = t.mock.fn(async () => {
        await fill(database);
        proxy.fail([close, rejectWith('57P03'), rejectWith('53300')]);
        return 'paid';
      });
      const record = t.mock.fn((tx) => execute(tx, insert(scope)));
      assert.equal((await call(scope, provider, { record })).response, 'paid');
      assert.deepEqual([provider.mock.callCount(), record.mock.callCount()], [1, 1]);
      assert.deepEqual([await stateOf(scope), await count(scope)], ['completed', 1]);
    });

    await t.test('a release outlasts a stopped server', async (t) => {
      const scope = randomUUID();
      await proxy.restore();
      t.mock.method(process, 'emitWarning', proxy.restore);
      const provider = () => (proxy.stop(), Promise.reject(new NotPerformedError('rate limited')));
      await assert.rejects(call(scope, provider), NotPerformedError);
      assert.equal(await stateOf(scope), 'released');
    });

    await t.test('a response outlasts a read-only server, on which record does not start', async (t) => {
      t.mock.method(process, 'emitWarning', () => proxy.switchOver(false));
      const provider = async () => {
        proxy.switchOver(true);
        // The warning must follow the read-only error, not a dead connection.
        const isReadOnly = (error) => /read-only/.test(inspect(error));
        await until(() => consume(database, 'fill', randomUUID(), null, () => {}).catch(isReadOnly));
      };
      for (const record of [undefined, t.mock.fn()]) {
        assert.equal((await call(randomUUID(), provider, { record })).state, 'completed');
        if (record) assert.equal(record.mock.callCount(), 1);
      }
    });

    await t.test('a conflict at COMMIT is retried, unless record has run', async (t) => {
      collectWarnings(t);
      t.after(() => select("SELECT setval('conflicts', 4)"));
      const [scope, record] = [randomUUID(), t.mock.fn()];
      const provider = () => select("SELECT setval('conflicts', 1, false)");
      assert.equal((await call(randomUUID(), provider)).state, 'completed');
      await assert.rejects(call(scope, provider, { record }));
      assert.deepEqual({ runs: record.mock.callCount(), state: await stateOf(scope) }, { runs: 1, state: 'unknown' });
    });

    await t.test('a closed pool fails without a wait', async (t) => {
      const warnings = collectWarnings(t);
      const provider = () => Promise.all([pool.end(), libraries.close()]).then(() => 'paid');
      await assert.rejects(call(randomUUID(), provider), { name: 'ResponseNotStoredError', response: 'paid' });
      assert.deepEqual(warnings, []);
    });
  });
}
