import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';

export const admin = new pg.Pool({ allowExitOnIdle: true });
export const select = async (text, ...values) => (await admin.query({ text, values, rowMode: 'array' })).rows[0][0];
export const count = (customer) => select('SELECT count(*)::int FROM orders WHERE customer = $1', customer);
export const insert = (customer) => `INSERT INTO orders VALUES (DEFAULT, '${customer}', '')`;

export async function until(condition) {
  for (let tries = 0; !(await condition()); tries++) {
    assert(tries < 3000, 'timed out');
    await sleep(20);
  }
}
