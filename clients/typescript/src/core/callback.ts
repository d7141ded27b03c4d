// Calls the application's callbacks.
import { types } from 'node:util';
import type { Database } from '../database/driver.js';
import { ConfigurationError } from '../database/errors.js';
import { withoutOtherWrites } from '../database/shared-transaction/callback.js';

/** Checks a callback or its result. A generator's body would not run, although the work would be recorded as done. */
export function rejectGenerator<T>(value: T): T {
  if (types.isGeneratorFunction(value) || types.isGeneratorObject(value)) {
    throw new ConfigurationError('the callback is a generator, so its work would not run; use an async function');
  }
  return value;
}

/** Calls the callback of `once` or `consume`. */
export const runCallback = async <Tx, T>(database: Database<Tx>, fn: (tx: Tx) => T, tx: Tx): Promise<Awaited<T>> =>
  rejectGenerator(await withoutOtherWrites(database, () => fn(tx)));
