// Writes that a 4xx must not lose unnoticed, although the adapter does not see their result or the response.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { describe, test } from 'node:test';
import { ConfigurationError, transactionOf } from 'pg-idempotency';
import { idempotency } from 'pg-idempotency/fetch';
import { inTransaction, withClient } from '../comparison/queries.js';
import { copyFrom } from '../support/copy-from.js';
import { insert, items } from '../support/database.js';
import { ignore, pool, route, wrapper } from './support.js';

const key = 'k';

describe('COPY', () => {
  const copy = ({ db, customer }) => withClient(db, (client) => copyFrom(client, customer, 'copied'));
  const clear = ({ db }) => db.query('DELETE FROM orders WHERE false');
  const violate = ({ db }) => db.query("SELECT fail('23505')").catch(ignore);
  const undo = ({ db, customer }) => inTransaction(db, (client) => copyFrom(client, customer, ''), 'BEGIN', 'ROLLBACK');

  async function send(...steps) {
    async function handler(context) {
      for (const step of steps) await step(context);
      context.respond(403);
    }
    const served = await route('express', handler, { pool: wrapper });
    return { ...(await served.send({ key })), rows: await served.rows() };
  }

  test('stays before and after a DELETE that finds no row', async () => {
    for (const { status, rows } of [await send(clear, copy), await send(copy, clear)])
      assert.deepEqual({ status, rows }, { status: 403, rows: ['copied'] });
  });

  test('stays after a failed statement', async () => {
    const { status, rows } = await send(copy, violate);
    assert.deepEqual({ status, rows }, { status: 403, rows: ['copied'] });
  });

  test('is no loss if it fails itself', async () => {
    const fail = ({ db }) => withClient(db, (client) => copyFrom(client, 'too', 'many\tcolumns')).catch(ignore);
    assert.equal((await send(fail)).status, 403);
  });

  test('is no loss if the handler has rolled it back', async () => {
    assert.equal((await send(undo, violate)).status, 403);
  });
});

describe('Fetch API: outer code can turn an error into a 4xx', () => {
  const write = (db, customer) => db.query(insert(customer, 'count'));

  /** Returns what the adapter throws. */
  async function thrownFor(error, work, options) {
    const customer = randomUUID();
    const handler = (request) => work(transactionOf(request), customer).then(() => Promise.reject(error));
    const send = idempotency({ pool: wrapper, mode: 'transaction', scope: () => customer, ...options })(handler);
    const request = new Request('http://127.0.0.1/', { method: 'POST', headers: { 'idempotency-key': key } });
    const thrown = await send(request).then(assert.fail, (thrown) => thrown);
    assert.deepEqual(await items(customer), []);
    return thrown;
  }

  for (const [name, error] of Object.entries({ 'an Error': new Error('wrong code'), 'a string': 'wrong code' })) {
    test(`${name} without a status is replaced if committed writes are rolled back`, async () => {
      const thrown = await thrownFor(error, write);
      assert.ok(thrown instanceof ConfigurationError);
      assert.equal(thrown.cause, error);
      assert.match(thrown.message, /give the error a status/);
    });
  }

  for (const [name, [work, options, members]] of Object.entries({
    'after a read': [(db) => db.query('SELECT count(*) FROM orders')],
    'after a write that finds no row': [(db) => db.query('DELETE FROM orders WHERE false')],
    'after a write that the handler has rolled back': [
      (db, customer) => inTransaction(db, (client) => write(client, customer), 'BEGIN', 'ROLLBACK'),
    ],
    'on a plain pool': [write, { pool }],
    'with rollbackClientErrors: true': [write, { rollbackClientErrors: true }],
    'with the status 500': [write, {}, { status: 500 }],
  })) {
    test(`an error passes unchanged ${name}`, async () => {
      const error = Object.assign(new Error('failed'), members);
      assert.equal(await thrownFor(error, work, options), error);
    });
  }
});
