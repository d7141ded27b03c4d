// Deletes expired keys. Schedule it with a role that has `operate` access.
import pg from 'pg';
import { purge } from 'pg-idempotency';

const pool = new pg.Pool();
await purge(pool, { timeLimitMs: 540_000 });
await pool.end();
