// Queries that a callback or handler does not await, and the errors that nothing catches.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { drizzle } from 'drizzle-orm/node-postgres';
import { consume } from 'pg-idempotency';
import { fromDrizzle } from 'pg-idempotency/drizzle';
import { atEnd, connection, insert, items, newPool, select } from '../support/database.js';
import { gate, ignore, pool } from './support.js';

const client = await pool.connect();
atEnd(() => client.release());

const run = (tx, sql) => (tx.execute ? tx.execute(sql) : tx.query(sql));
const inOrder = async (tx, queries) => {
  for (const query of queries) await run(tx, query);
};

for (const [kind, database] of Object.entries({ pool, client, drizzle: fromDrizzle(drizzle({ client: pool })) })) {
  test(`${kind}: a statement that is about to be sent does not follow the ROLLBACK`, async () => {
    const customer = randomUUID();
    let write;
    async function fail(tx) {
      await run(tx, 'BEGIN');
      write = run(tx, insert(customer)).catch(ignore);
      await nextTurn();
      throw new RangeError();
    }
    await assert.rejects(consume(database, customer, 'm', null, fail), RangeError);
    await write;
    assert.deepEqual(await items(customer), []);
  });

  test(`${kind}: no query of a chain is lost at the COMMIT`, async () => {
    const [customer, all] = [randomUUID(), [...'abcde']];
    const writes = all.map((item) => insert(customer, item));
    let chain;
    await consume(database, customer, 'm', null, (tx) => void (chain = inOrder(tx, writes).catch(ignore)));
    await chain;
    assert.deepEqual(await items(customer), all);
  });

  test(`${kind}: a success has its rows, whichever query of a chain fails`, async () => {
    for (const position of [0, 1, 2, 3]) {
      const customer = randomUUID();
      let chain;
      async function handle(tx) {
        await run(tx, insert(customer));
        chain = inOrder(tx, [...Array(position).fill('SELECT 1'), 'SELECT 1 / 0']).catch(ignore);
      }
      const isAccepted = await consume(database, customer, 'm', null, handle).catch(() => false);
      await chain;
      assert.equal((await items(customer)).length, isAccepted ? 1 : 0);
    }
  });
}

test("Drizzle: a late query does not join the transaction of its client's next user", async () => {
  const [small, customer, taken] = [newPool({ max: 2 }), randomUUID(), gate()];
  let late;
  await consume(fromDrizzle(drizzle({ client: small })), customer, 'm', null, (tx) => {
    late = taken.then(() => tx.execute(insert(customer)));
  });
  const next = await small.connect();
  await next.query('BEGIN').then(taken.open);
  await late;
  await next.query('ROLLBACK').finally(() => next.release());
  assert.deepEqual(await items(customer), ['']);
});

test('a connection whose cleanup was rejected does not return to the pool', async () => {
  const small = newPool({ max: 1 });
  const queries = ['SELECT pg_advisory_lock(7)', 'SELECT 1; COMMIT'];
  const handle = (tx) => inOrder(tx, queries).finally(() => tx.query('SELECT pg_advisory_unlock(7)'));
  await assert.rejects(consume(small, randomUUID(), 'm', null, handle), { name: 'ConfigurationError' });
  assert.equal(small.totalCount, 0);
  await select('SELECT pg_advisory_xact_lock(7)');
});

/** Runs a program in which `late()` leaves a rejected write without a handler. Returns the exit code and the output. */
function exitOf(main, ...flags) {
  const program = `
    const pool = new (require('pg').Pool)({ ...${JSON.stringify(connection)}, allowExitOnIdle: true });
    const late = () => require('pg-idempotency').consume(pool, 'late', 'm', null, async () => {
      const client = await pool.connect();
      client.query(${JSON.stringify(insert('late'))});
      client.release();
    }).catch(({ name }) => console.log(name));
    (async () => { ${main} })();`;
  return new Promise((resolve) => {
    const args = [...flags, '--input-type=commonjs', '-e', program];
    execFile(process.execPath, args, { cwd: import.meta.dirname }, (error, output) =>
      resolve([error?.code ?? 0, output.trim().split('\n')]),
    );
  });
}

const REJECTED = 'ConfigurationError';

test("a callback's rejected write on the pool does not end the process", async () => {
  assert.deepEqual(await exitOf('await late()'), [0, [REJECTED]]);
});

test('a listener that was added with once() before the first late query still handles a rejection', async () => {
  const main = `
    process.once('unhandledRejection', (reason) => console.log(reason));
    await require('pg-idempotency').consume(pool, 'late', 'm', null, (tx) => tx.query('SELECT 1; END')).catch(() => {});
    Promise.reject('own');`;
  assert.deepEqual(await exitOf(main), [0, ['own']]);
});

test("two copies of the package do not hide the application's rejection", async () => {
  const main = `
    await late();
    for (const path in require.cache) if (!path.includes('node_modules')) delete require.cache[path];
    await late();
    Promise.reject(new Error('own'));`;
  assert.deepEqual(await exitOf(main), [1, [REJECTED, REJECTED]]);
});

test("with --unhandled-rejections=strict, the application's rejection is reported once", async () => {
  const main = `
    process.on('uncaughtException', ({ message }) => message === 'own' && console.log(message));
    await late();
    Promise.reject(new Error('own'));`;
  assert.deepEqual(await exitOf(main, '--unhandled-rejections=strict'), [0, [REJECTED, 'own']]);
});
