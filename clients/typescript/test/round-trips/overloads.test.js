// A role that may create functions in the schema must not be able to capture the package's calls.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import pg from 'pg';
import { route } from '../rules/support.js';
import { admin, atEnd, name, select } from '../support/database.js';
import { startProxy } from './proxy.js';

// The server prefers text for a parameter without a type.
const ARGUMENTS = { reserve_request: 5, complete_request: 5, begin_attempt: 7, complete_attempt: 6 };
const overloads = Object.entries(ARGUMENTS).map(
  ([call, count]) => `
    CREATE FUNCTION idempotency.${call}(${Array(count).fill('text')})
      RETURNS TABLE (state text, replayed bool, response jsonb, http_status int, provider_key text, attempt int)
      LANGUAGE plpgsql AS $$ BEGIN RAISE 'captured'; END $$;`,
);
await admin.query(`
  CREATE ROLE ${name}_other;
  GRANT USAGE, CREATE ON SCHEMA idempotency TO ${name}_other;
  SET LOCAL ROLE ${name}_other;
  ${overloads.join('')}`);
atEnd(() => admin.query(`DROP OWNED BY ${name}_other; DROP ROLE ${name}_other`));

test('the overloads capture calls that have neither casts nor types', async () => {
  for (const [call, count] of Object.entries(ARGUMENTS)) {
    const values = Array(count).fill('0');
    const text = `SELECT idempotency.${call}(${values.map((_, index) => `$${index + 1}`)})`;
    await assert.rejects(select(text, ...values), { message: 'captured' });
  }
});

/** Each entry has the class of the pool's clients, and whether types are declared in transaction and attempt mode. */
const CLIENTS = {
  'node-postgres': [pg.Client, true, true],
  'a client that accepts no batch': [
    class extends pg.Client {
      static Query = class {};
    },
    false,
    true,
  ],
  'a wrapper that copies every query': [
    class extends pg.Client {
      query(config, ...rest) {
        return super.query(config.text ? { ...config } : config, ...rest);
      }
    },
    false,
    true,
  ],
  'a wrapper that changes every text': [
    class extends pg.Client {
      query(text, ...rest) {
        return super.query(`/* traced */ ${text.trim()}`, ...rest);
      }
    },
    false,
    false,
  ],
};

const create = ({ write, respond }) => write('a').then(() => respond(201));

for (const [kind, [Client, inTransaction, inAttempt]] of Object.entries(CLIENTS)) {
  for (const options of [{}, { preparedStatements: true }, { mode: 'attempt', scopeSetting: 'app.tenant' }]) {
    test(`no overload captures the calls of a route with ${JSON.stringify(options)} and ${kind}`, async () => {
      const proxy = await startProxy({ Client });
      const { send, rows, logged } = await route('fastify', create, { pool: proxy.pool, ...options });
      const [first, retry] = [await send({ key: 'k' }), await send({ key: 'k' })];
      assert.deepEqual([first.status, retry.replayed, await rows(), logged], [201, true, ['a'], []]);
      const calls = proxy.texts.filter((text) => text.includes('"idempotency".'));
      assert.deepEqual(
        new Set(calls.map((text) => /\$\d::/.test(text))),
        new Set([!(options.mode ? inAttempt : inTransaction)]),
      );
    });
  }
}
