// Prepared statements behind PgBouncer in transaction mode. Run it with tests/clients/pgbouncer/pooled.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import pg from 'pg';

const { env } = process;
const pooler = { host: env.PGHOST, port: env.PGPORT, user: 'web' };
Object.assign(env, { PGHOST: env.SERVER_HOST, PGPORT: env.SERVER_PORT });
const { admin, atEnd, name, newPool } = await import('../support/database.js');
const { route } = await import('./prepared-route.js');

await admin.query(`CREATE ROLE web LOGIN IN ROLE ${name}`);
atEnd(() => admin.query('DROP ROLE web'));
const control = new pg.Pool({ ...pooler, user: 'admin', database: 'pgbouncer', allowExitOnIdle: true });

for (const setting of [100, 0]) {
  test(`with max_prepared_statements = ${setting}`, async (t) => {
    await control.query(`SET max_prepared_statements = ${setting}`);
    await control.query('RECONNECT');

    await t.test('a request reaches a session that has only its first statement', async () => {
      const options = { scope: () => `scope ${setting}` };
      const first = route(newPool({ ...pooler, max: 1 }), options);
      assert.equal(await first.send({ key: 'old' }), 201);
      const holder = await newPool(pooler).connect();
      await holder.query('BEGIN'); // Takes the only session.
      const replaying = newPool({ ...pooler, max: 1 });
      assert.equal(await route(replaying, options).send({ key: 'old' }), 'replayed');
      await replaying.query('SELECT 1'); // Waits for the replay's ROLLBACK.
      const statuses = [await first.send({ key: 'new' }), await first.send({ key: 'new' })];
      holder.release(true);
      assert.deepEqual([statuses, await first.rows()], [setting ? [201, 'replayed'] : [503, 201], 2]);
      assert.equal(/set max_prepared_statements in PgBouncer/.test(first.logged.join()), !setting);
    });

    await t.test('concurrent requests, errors and resets neither lose nor repeat a write', async () => {
      const pool = newPool({ ...pooler, max: 8 });
      const { send, rows } = route(pool, { waitTimeoutMs: 60_000 });
      async function client(_, index) {
        for (let round = 0; round < 5; round++) {
          const key = `${index >> 1} ${round}`; // Two clients send each key.
          let status;
          for (let tries = 0; tries < 100 && (status = await send({ key })) === 503; tries++);
          assert([201, 'replayed'].includes(status), `status ${status}`);
          if (round === 2) assert([422, 503].includes(await send({ key, body: 'other' })));
          if (round === 3) await pool.query('DISCARD ALL');
        }
      }
      await Promise.all(Array.from({ length: 8 }, client));
      assert.equal(await rows(), 20);
    });
  });
}
