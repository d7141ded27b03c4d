// The forms of arguments that docs/drivers.md advises reach the server unchanged: arguments.js PAGE
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { runInNewContext } from 'node:vm';
import pg from 'pg';
import postgres from 'postgres';

const page = readFileSync(process.argv[2] ?? '', 'utf8');
const recipe = /### Pass a batch.*?```js\n(.*?)```/s.exec(page)?.[1];
assert.ok(recipe, 'the page has no recipe for a batch');
const bodies = [{ grams: 1 }, [1, 2], 'a "quoted" \\ string', null];

const sql = postgres({ path: `${process.env.PGHOST}/.s.PGSQL.${process.env.PGPORT ?? '5432'}` });
const pool = new pg.Pool();
const drivers = { 'node-postgres': pool.query.bind(pool), 'postgres.js': sql.unsafe };

for (const [driver, send] of Object.entries(drivers)) {
  const ids = bodies.map((_, index) => `${driver}/${index}`);
  // This database has the extension in public.
  await runInNewContext(`${recipe.replace('idempotency.', '')}; send(query, values)`, { ids, bodies, send });
  const stored = await sql`SELECT request FROM idempotency_keys WHERE request_key = ANY (${ids}) ORDER BY request_key`;
  assert.deepEqual(stored.map((row) => row.request), bodies, driver);
}

await sql`CREATE FUNCTION echo(request jsonb) RETURNS jsonb RETURN request`;
/** @param {string[]} request */
const echo = (request) =>
  sql`SELECT response FROM run_once(${7}, ${'echo:v1'}, ${'k-1'}, ${sql.json(request)}, ${'echo(jsonb)'})`;
assert.deepEqual((await echo(['lamp']))[0]?.response, ['lamp']);
await assert.rejects(echo(['desk']), { constraint_name: 'idempotency_request_mismatch', severity: 'ERROR' });

await Promise.all([sql.end(), pool.end()]);
