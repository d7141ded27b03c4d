// The recovery job of POST /renewals. Schedule it with a role that has `operate` access.
import pg from 'pg';
import { recoverAttempts, RUN_AGAIN } from 'pg-idempotency/http';
import type { UnsettledAttempt, Verdict } from 'pg-idempotency/http';
import { findCharge } from './provider.js';

async function decide({ providerKey, scope }: UnsettledAttempt): Promise<Verdict> {
  const id = await findCharge(providerKey);
  if (!id) return RUN_AGAIN; // Certainly none: findCharge throws if it cannot tell.
  const headers = { 'content-type': 'application/json' };
  const insert = 'INSERT INTO renewals VALUES ($1, $2) ON CONFLICT DO NOTHING';
  return {
    response: { status: 201, headers, body: JSON.stringify({ charge: id }) },
    record: (tx) => tx.query(insert, [id, scope]),
  };
}

const pool = new pg.Pool();
const counts = await recoverAttempts(pool, 'renew:v1', decide, 20 * 60_000);
console.log(counts);
if (counts.failed) process.exitCode = 1;
await pool.end();
