// A migration that installs the SQL edition and configures the routes' operations. Run it as the tables' owner.
import pg from 'pg';
import { configureOperation, installSql } from 'pg-idempotency';

const pool = new pg.Pool();
await pool.query(installSql());
await configureOperation(pool, 'http:v1', { retention: '7 days' });
await configureOperation(pool, 'app:v1', { retention: '7 days', reconcile: false });
await pool.end();
