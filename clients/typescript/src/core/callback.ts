// Calls the application's callbacks.
import { types } from 'node:util';
import { ConfigurationError } from '../database/errors.js';
import { type CallbackKind, watchPool } from '../database/shared-transaction/callback.js';
import { warnOnce } from '../support/warnings.js';
import { toResult } from './result.js';

const LAZY_QUERIES =
  'returned an array of queries, which does not run them; await each one (docs/typescript.md#rules-for-callbacks)';

/** Checks a callback or its result. A generator's body would not run, although the work would be recorded as done. */
export function rejectGenerator<T>(value: T): T {
  if (types.isGeneratorFunction(value) || types.isGeneratorObject(value)) {
    throw new ConfigurationError('the callback is a generator, so its work would not run; use an async function');
  }
  return value;
}

/** Calls a callback that runs in the package's transaction. `database` is the object that the application passed. */
export async function runCallback<T>(database: object, kind: CallbackKind, callback: () => T): Promise<Awaited<T>> {
  const result = rejectGenerator(await watchPool(database, kind, callback));
  const { response } = toResult(result);
  // Awaiting the elements is no remedy, because Drizzle would repeat the queries that have already run.
  if (Array.isArray(response) && response.some(isLazy)) warnOnce(`a ${kind} callback ${LAZY_QUERIES}`);
  return result;
}

/** Whether the value is a thenable other than a plain promise. `instanceof` would miss postgres.js's subclass. */
const isLazy = (value?: { then?: unknown }): boolean =>
  typeof value?.then === 'function' && value.constructor?.name !== 'Promise';
