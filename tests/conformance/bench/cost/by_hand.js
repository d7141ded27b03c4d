// The hand-written calls on node-postgres. `work` and `provider` return the response.
import { readFileSync } from 'node:fs';
import pg from 'pg';

const SQL = JSON.parse(readFileSync(new URL('statements.json', import.meta.url)));
export const pool = new pg.Pool();
export const row = async (db, name, ...values) => (await db.query(SQL[name], values)).rows[0];

/** Imports an entry point of the installed package, or of the one in the folder PACKAGE. */
export const load = (name) =>
  import(
    process.env.PACKAGE ? `${process.env.PACKAGE}/dist/${name}.mjs` : `pg-idempotency/${name}`.replace('/index', '')
  );

async function transaction(work) {
  const client = await pool.connect();
  try {
    await client.query('BEGIN');
    const result = await work(client);
    await client.query('COMMIT');
    return result;
  } catch (error) {
    await client.query('ROLLBACK');
    throw error;
  } finally {
    client.release();
  }
}

export const consume = (key, request, work) =>
  transaction(async (tx) => (await row(tx, 'accept', key, request)).first && work(tx));

export const once = (key, request, work) =>
  transaction(async (tx) => {
    const reserved = await row(tx, 'reserve', key, request);
    if (reserved.state !== 'acquired') return JSON.parse(reserved.response);
    const response = await work(tx);
    await row(tx, 'complete', key, response);
    return response;
  });

export async function attempt(key, request, provider, record) {
  const begun = await row(pool, 'begin_attempt', key, request);
  if (begun.state !== 'acquired') return JSON.parse(begun.response);
  const response = await provider();
  const complete = (db) => row(db, 'complete_attempt', key, begun.token, response);
  await (record ? transaction((tx) => record(tx).then(() => complete(tx))) : complete(pool));
  return response;
}
