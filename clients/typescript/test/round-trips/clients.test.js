// Clients whose options or wrappers change how a query is sent.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import pg from 'pg';
import { consume, once } from 'pg-idempotency';
import { route } from '../rules/support.js';
import { count, insert } from '../support/database.js';
import { startProxy } from './proxy.js';

const wrapping = (wrapper) => ({
  Client: class extends pg.Client {
    query(...args) {
      return wrapper((...changed) => super.query(...changed), ...args);
    }
  },
});

/** Each entry has the options of the pool, and whether statements can still share a round trip. */
const CLIENTS = {
  'pipeline mode': [{ pipeline: true }, true],
  'binary results': [{ binary: true }, true],
  'a wrapper that awaits the result': [wrapping(async (query, ...args) => await query(...args)), true],
  'a wrapper that expects a promise': [wrapping((query, ...args) => query(...args).finally(() => {})), true],
  'a wrapper that adds a comment': [
    wrapping((query, config, values) => {
      if (config.text) config.text = `/* traced */ ${config.text}`;
      return query(config, values);
    }),
    true,
  ],
  'a wrapper that copies a query without a name, as OpenTelemetry does': [
    wrapping((query, config, values) =>
      query(config.text && config.name === undefined ? { ...config } : config, values),
    ),
    true,
  ],
  'a wrapper that copies every query': [
    wrapping((query, config, values) => query(config.text ? { ...config } : config, values)),
    false,
  ],
  'a wrapper that expects a string': [wrapping((query, text, values) => query(text.trim(), values)), false],
  // As with pg-native, the client's Query does not speak the protocol.
  'another implementation': [
    {
      Client: class extends pg.Client {
        static Query = class {};
      },
    },
    false,
  ],
};

for (const [kind, [options, shares]] of Object.entries(CLIENTS)) {
  test(`a route and once work with ${kind}`, async () => {
    const proxy = await startProxy(options);
    async function handler({ request, write, respond }) {
      await write(request.body.item);
      respond(201);
    }
    const { send, rows, customer } = await route('express', handler, { pool: proxy.pool });
    const order = (key, item) => send({ key, body: JSON.stringify({ item }) });
    assert.equal((await order('secret', 'a')).status, 201);
    assert.equal((await proxy.take()).length === 3, shares);
    assert.equal((await order('secret', 'a')).replayed, true);
    assert.equal((await order('secret', 'b')).reason, 'request_mismatch');
    assert.equal((await order('other', 'commit fails')).status, 500);

    const write = (tx) => tx.query(insert(customer, 'c')).then(() => 1);
    const work = () => once(proxy.pool, customer, 'work:v1', 'secret', {}, write);
    assert.deepEqual([(await work()).replayed, (await work()).replayed, await rows()], [false, true, ['a', 'c']]);
    assert.doesNotMatch(proxy.texts.join(), /secret/);
  });

  test(`a route in attempt mode works with ${kind}`, async () => {
    const { pool } = await startProxy(options);
    const { send, logged } = await route('express', ({ respond }) => Promise.resolve(respond(404)), {
      pool,
      mode: 'attempt',
    });
    const [first, retry, other] = [
      await send({ key: 'k' }),
      await send({ key: 'k' }),
      await send({ key: 'k', body: '[]' }),
    ];
    assert.deepEqual([first.status, retry.replayed, other.reason, logged], [404, true, 'request_mismatch', []]);
  });
}

test('once does not commit if a wrapper turns transactions into savepoints, as test libraries do', async () => {
  const replacements = { BEGIN: 'SAVEPOINT test', COMMIT: 'RELEASE test' };
  const { pool } = await startProxy(
    wrapping((query, config, values) => {
      if (config.text) config.text = replacements[config.text] ?? config.text;
      return query(replacements[config] ?? config, values);
    }),
  );
  const isReplay = async () => (await once(pool, 'rolled back', 'work:v1', 'k', {}, () => 1)).replayed;
  for (let round = 0; round < 2; round++) {
    let client = await pool.connect();
    await client.query('START TRANSACTION');
    client.release();
    assert.deepEqual([await isReplay(), await isReplay()], [false, true]);
    client = await pool.connect();
    await client.query('ROLLBACK');
    client.release();
  }
});

test('a handler in attempt mode starts only after a wrapper has committed its claim', async () => {
  let commits = 0;
  const { pool } = await startProxy(
    wrapping(async (query, ...args) => {
      await query('BEGIN');
      const result = await query(...args);
      await query('COMMIT');
      commits++;
      return result;
    }),
  );
  const { send } = await route('express', async ({ respond }) => respond(201, { commits }), { pool, mode: 'attempt' });
  assert.deepEqual([(await send({ key: 'k' })).body, commits], ['{"commits":1}', 2]);
});

test('a key that is a number is converted as the driver converts it', async () => {
  const { pool } = await startProxy();
  await once(pool, 7, 'work:v1', 42, {}, () => 1);
  assert.equal((await once(pool, '7', 'work:v1', '42', {}, () => 2)).response, 1);
});

const needsStatus = { skip: process.env.OLDEST && 'this release of node-postgres does not report the status' };

test("once does not commit a test's transaction if its wrapper replaces only strings", needsStatus, async () => {
  const replacements = { BEGIN: 'SAVEPOINT test', COMMIT: 'RELEASE test' };
  const { pool } = await startProxy(wrapping((query, text, ...rest) => query(replacements[text] ?? text, ...rest)));
  await pool.query('START TRANSACTION');
  await once(pool, 'strings', 'work:v1', 'k', {}, (tx) => tx.query(insert('strings')).then(() => 1));
  await pool.query('ROLLBACK');
  assert.equal(await count('strings'), 0);
});

test('a statement that a wrapper adds to BEGIN is sent', async () => {
  const { pool } = await startProxy(
    wrapping((query, config, values) => {
      if (config.text?.startsWith('BEGIN')) config.text += "; SET LOCAL app.tenant = 'a'";
      return query(config, values);
    }),
  );
  const tenant = async (db) => (await db.query("SELECT current_setting('app.tenant', true) AS tenant")).rows[0];
  assert.deepEqual((await once(pool, 'added', 'work:v1', 'k', {}, tenant)).response, { tenant: 'a' });
  const handler = async ({ db, respond }) => respond(201, await tenant(db));
  const { send } = await route('express', handler, { pool, isolationLevel: 'serializable' });
  assert.equal((await send({ key: 'k' })).body, '{"tenant":"a"}');
});

for (const [kind, options] of Object.entries({
  'binary results': { binary: true },
  'no type parsers': { types: { getTypeParser: () => (value) => value } },
})) {
  test(`statements that are sent separately are read correctly with ${kind}`, async () => {
    const client = await (await startProxy(options)).pool.connect();
    await client.query('BEGIN');
    const work = () => once(client, kind, 'work:v1', 'k', {}, () => 1);
    const deliver = () => consume(client, kind, 'm', null, () => {});
    const outcome = { state: 'completed', response: 1, httpStatus: 200 };
    assert.deepEqual(await work(), { ...outcome, replayed: false });
    assert.deepEqual(await work(), { ...outcome, replayed: true });
    assert.deepEqual([await deliver(), await deliver()], [true, false]);
    client.release(true);
  });
}
