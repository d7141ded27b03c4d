// The option preparedStatements. pgbouncer.js has its tests behind a pooler.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { installSql } from 'pg-idempotency';
import * as adapter from 'pg-idempotency/fetch';
import { loadCopy } from '../support/copy.js';
import { insert, newPool } from '../support/database.js';
import { route } from './prepared-route.js';
import { startProxy } from './proxy.js';

const names = async (pool) => (await pool.query('SELECT name FROM pg_prepared_statements')).rows;
const parsed = (proxy) => proxy.texts.splice(0).flatMap((text) => /"\.(\w+_request)\(/.exec(text)?.[1] ?? []);

test('by default, no statement has a name', async () => {
  const pool = newPool({ max: 1 });
  assert.equal(await route(pool, { preparedStatements: undefined }).send(), 201);
  assert.deepEqual(await names(pool), []);
});

test('each call is parsed once per connection, whatever is rolled back', async () => {
  const proxy = await startProxy();
  const { send, rows } = route(proxy.pool);
  assert.equal(await send({ status: 500 }), 500);
  // The server switches to a generic plan after five executions.
  for (let index = 0; index < 7; index++) {
    assert.deepEqual([await send({ key: `k${index}` }), await send({ key: `k${index}` })], [201, 'replayed']);
  }
  assert.deepEqual([parsed(proxy), await rows()], [['reserve_request', 'complete_request'], 7]);
});

test('an error in the request that parses a statement does not affect the next one', async () => {
  const other = route(newPool(), { scope: () => 'shared' });
  assert.equal(await other.send({ key: 'used' }), 201);
  const failures = {
    'before Parse': [{ scopeSetting: 'work_mem' }, {}, 400],
    'in Bind': [{ scope: () => '€' }, {}, 400],
    'in reserve_request': [{ scope: () => 'shared' }, { key: 'used', body: 'other' }, 422],
    'in an aborted transaction': [{}, { sql: "SELECT fail('40001')" }, 503],
    'at COMMIT': [{}, { sql: insert('other', 'commit fails') }, '23505'],
  };
  for (const [where, [options, request, expected]] of Object.entries(failures)) {
    const pool = newPool({ max: 1 });
    await pool.query("SET client_encoding = 'EUC_JP'"); // The bytes of '€' are invalid in it.
    const [failing, next] = [route(pool, options), route(pool)];
    const status = await failing.send(request).catch((error) => error.code);
    assert.deepEqual([where, status, await failing.rows()], [where, expected, 0]);
    assert.deepEqual([where, await next.send(), await next.send(), await next.rows()], [where, 201, 201, 2]);
  }
});

for (const sql of ['DISCARD ALL', 'DEALLOCATE ALL']) {
  test(`a request after ${sql} prepares the statements again`, async () => {
    const pool = newPool({ max: 1 });
    const { send, rows, logged } = route(pool);
    for (const expected of [201, 'replayed']) {
      assert.equal(await send(), 201);
      await pool.query(sql);
      assert.equal(await send({ key: 'k' }), expected);
    }
    assert.deepEqual([await rows(), logged], [3, []]);
  });
}

test('a statement that is lost during the handler rolls the request back with 503', async () => {
  const { send, rows, logged } = route(newPool({ max: 1 }));
  assert.equal(await send(), 201);
  assert.deepEqual([await send({ key: 'k', sql: 'DEALLOCATE ALL' }), await rows()], [503, 1]);
  assert.match(logged.join(), /lost a prepared statement.*preparedStatements.*troubleshooting\.md#/);
  assert.deepEqual([await send({ key: 'k' }), await send({ key: 'k' }), await rows()], [201, 'replayed', 2]);
});

test('two schemas share a connection, also across an update', async () => {
  const pool = newPool({ max: 1 });
  const released = readFileSync(new URL('../../../../tests/upgrade/0.5.0/hosted.sql', import.meta.url), 'utf8');
  await pool.query('CREATE SCHEMA older');
  await newPool({ options: '-c search_path=older' }).query(released);
  const routes = [route(pool, { scope: () => 'both' }), route(pool, { scope: () => 'both', schema: 'older' })];
  for (const { send } of routes) assert.equal(await send({ key: 'k' }), 201);
  await newPool().query(installSql({ schema: 'older' }));
  for (const { send } of routes) assert.deepEqual([await send({ key: 'k' }), await send()], ['replayed', 201]);
  assert.equal((await names(pool)).length, 4);
});

test('two copies of the package share a connection', async () => {
  const [copy] = loadCopy('/fetch');
  assert.notEqual(copy.idempotency, adapter.idempotency);
  const pool = newPool({ max: 1 });
  const routes = [route(pool), route(pool, {}, copy)];
  for (const { send } of [...routes, ...routes]) assert.equal(await send(), 201);
  assert.equal((await names(pool)).length, 2);
});

test('the statements survive a reinstallation, and report a missing installation', async () => {
  const owner = newPool();
  const isExtension = process.env.EDITION === 'extension';
  const remove = isExtension ? 'DROP EXTENSION idempotency' : 'DROP SCHEMA idempotency CASCADE';
  // The database has a second installation, beside which the installer does not create its default schema.
  const install = isExtension
    ? 'CREATE EXTENSION idempotency SCHEMA idempotency'
    : `CREATE SCHEMA idempotency; ${installSql()}`;
  const { send, rows, logged } = route(newPool({ max: 1 }));
  assert.equal(await send({ key: 'k' }), 201);
  await owner.query(`${remove}; ${install}`);
  assert.deepEqual([await send({ key: 'k' }), await send({ key: 'k' })], [201, 'replayed']);
  await owner.query(remove);
  assert.equal(await send(), 500);
  assert.match(logged.join(), /has no function reserve_request/);
  await owner.query(install);
  assert.deepEqual([await send(), await rows()], [201, 3]);
});
