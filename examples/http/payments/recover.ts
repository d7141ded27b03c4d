// The job that reconciles the unknown attempts of POST /payments. Run it every minute, with `operate` access.
import pg from 'pg';
import { NOT_YET, recoverAttempts, type UnsettledAttempt, type Verdict } from 'pg-idempotency/http';
import { finalReply, NOT_CHARGED, type Reply } from './handler.js';
import { cancelUnlessPaid } from './provider.js';

const pool = new pg.Pool();
const json = ({ status, body }: Reply) => ({
  status, headers: { 'content-type': 'application/json' }, body: JSON.stringify(body),
});

async function decide({ providerKey, scope, key }: UnsettledAttempt): Promise<Verdict> {
  const query = 'SELECT intent FROM payments WHERE provider_key = $1';
  const [row] = (await pool.query(query, [providerKey])).rows;
  if (!row) {
    // This row stops a frozen handler. Without ON CONFLICT, the verdict fails
    // if the handler has inserted its own row first.
    const fence = "INSERT INTO payments VALUES ($1, $2, $3, NULL, NULL, 'freed')";
    return { response: json(NOT_CHARGED), record: (tx) => tx.query(fence, [providerKey, scope, key]) };
  }
  // An earlier job wrote this row, for a key that has since expired.
  if (!row.intent) return { response: json(NOT_CHARGED) };
  const status = await cancelUnlessPaid(row.intent);
  const reply = finalReply(row.intent, status);
  if (!reply) return NOT_YET;
  const finish = 'SELECT finish_payment($1, $2)';
  return { response: json(reply), record: (tx) => tx.query(finish, [row.intent, status]) };
}

const counts = await recoverAttempts(pool, 'charge:v1', decide, 60_000);
await pool.query("UPDATE recovery_jobs SET succeeded_at = now() WHERE operation = 'charge:v1'");
console.log(JSON.stringify(counts));
if (counts.failed) process.exitCode = 1;
await pool.end();
