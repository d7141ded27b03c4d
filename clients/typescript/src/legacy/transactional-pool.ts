import type { Pool } from 'pg';
import { isPool } from '../database/driver.js';
import { ConfigurationError } from '../database/errors.js';
import { transactionalPool } from '../database/shared-transaction/pool.js';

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
