// Pools that find the request's transaction through the asynchronous context. New code uses `transactionOf`.
import type { Pool } from 'pg';
import { guard, isPool } from '../database/connection.js';
import { ConfigurationError } from '../database/errors.js';
import { override } from '../database/shared-transaction/client.js';
import { currentTransaction, ORIGINAL, originalPool, poolMethods } from '../database/shared-transaction/pool.js';

/**
 * Wraps a node-postgres pool. In the asynchronous context of an idempotent() handler, its queries and transactions run
 * in the request's transaction; elsewhere it behaves like the original. A lost connection no longer terminates the
 * process. A queue that is shared between requests can run a job in another request's context: bind each job with
 * `AsyncResource.bind`, or use a plain pool and `transactionOf`.
 */
export function transactionalPool(pool: Pool): Pool {
  if (originalPool(pool) !== pool) return pool;
  guard(pool);
  const find = () => (currentTransaction.getStore()?.pool === pool ? currentTransaction.getStore() : undefined);
  return override(pool, { ...poolMethods(pool, find), [ORIGINAL]: pool });
}

/**
 * Replaces the pool of a TypeORM `DataSource` with its `transactionalPool`, and returns that for the adapter's `pool`
 * option. Throws `ConfigurationError` unless the data source is initialized and has the type `postgres`.
 */
export function typeormPool(dataSource: { driver: object }): Pool {
  const driver = dataSource?.driver as { master?: object } | undefined;
  if (!driver?.master || !isPool(driver.master)) {
    throw new ConfigurationError(
      "typeormPool() requires a DataSource of type 'postgres'; await its initialize() first",
    );
  }
  return (driver.master = transactionalPool(driver.master));
}
