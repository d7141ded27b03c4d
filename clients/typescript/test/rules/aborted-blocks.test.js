// A handler uses the pool while its own transaction is aborted, as a catch block does before its ROLLBACK.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ignore, route, wrapper } from './support.js';

/** Aborts a client's transaction, writes on the pool, and calls `end` with the client. */
async function audit(request, end) {
  async function handler({ db, write, respond }) {
    await write('before');
    const client = await db.connect();
    try {
      await client.query('BEGIN');
      await write('half', client);
      await client.query("SELECT fail('23505')").catch(ignore);
      await write('audit');
      respond(409, await end(client, write));
    } finally {
      client.release();
    }
  }
  const { send, rows } = await route('express', handler, { pool: wrapper });
  const { status, body } = await send(request);
  return { status, body: JSON.parse(body), rows: await rows() };
}

for (const request of [{}, { key: 'k' }]) {
  const expected = (body, rows = ['audit', 'before']) => ({ status: 409, body, rows });

  for (const ending of ['ROLLBACK', 'COMMIT']) {
    test(`${ending} undoes only the transaction, ${JSON.stringify(request)}`, async () => {
      const end = async (client) => (await client.query(ending)).command;
      assert.deepEqual(await audit(request, end), expected('ROLLBACK'));
    });
  }

  test(`the transaction rejects further queries, ${JSON.stringify(request)}`, async () => {
    async function end(client, write) {
      const { code } = await write('late', client).catch((error) => error);
      await client.query('COMMIT');
      return code;
    }
    assert.deepEqual(await audit(request, end), expected('25P02'));
  });

  test(`the client can begin again, ${JSON.stringify(request)}`, async () => {
    async function end(client, write) {
      await client.query('ROLLBACK');
      await client.query('BEGIN');
      await write('again', client);
      return (await client.query('COMMIT')).command;
    }
    assert.deepEqual(await audit(request, end), expected('COMMIT', ['again', 'audit', 'before']));
  });
}
