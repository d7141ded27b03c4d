// The job that resolves keys without an outcome. Schedule it like the purge, with a role that has `operate` access.
import pg from 'pg';
import { recoverAttempts, RUN_AGAIN, type UnsettledAttempt, type Verdict } from 'pg-idempotency/http';
import { findCharge } from './provider.js';

const OLDER_THAN_MS = 20 * 60_000; // More than the routes' attemptTimeoutMs.

const pool = new pg.Pool();
const json = (status: number, body: object) => ({
  status, headers: { 'content-type': 'application/json' }, body: JSON.stringify(body),
});

/** If the lookup fails, the key waits for the next run of the job. */
async function askProvider({ providerKey }: UnsettledAttempt): Promise<Verdict> {
  const id = await findCharge(providerKey);
  if (!id) return RUN_AGAIN;
  return {
    response: json(201, { charge: id }),
    record: (tx) => tx.query('SELECT finish_payment($1, $2)', [providerKey, id]),
  };
}

const counts = await recoverAttempts(pool, 'charge:v1', askProvider, OLDER_THAN_MS);
console.log('charge:v1', JSON.stringify(counts));
if (counts.failed) process.exitCode = 1;
await pool.end();
