// A cursor that is closed while it still waits for the request's connection.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import Cursor from 'pg-cursor';
import QueryStream from 'pg-query-stream';
import { route, wrapper } from './support.js';

for (const [name, close] of Object.entries({
  cursor: (client) => client.query(new Cursor('SELECT 1')).close(),
  stream: (client) => client.query(new QueryStream('SELECT 1')).destroy(),
})) {
  test(`a ${name} that is closed unread does not block the request`, async () => {
    async function handler({ db, write, respond }) {
      await write('a');
      const client = await db.connect();
      await close(client);
      client.release();
      await write('b');
      respond(201);
    }
    const { send, rows } = await route('express', handler, { pool: wrapper, responseTimeoutMs: 5000 });
    assert.equal((await send({ key: 'k' })).status, 201);
    assert.deepEqual(await rows(), ['a', 'b']);
  });
}
