// Calls the application's callbacks.
import { types } from 'node:util';
import { hasMember } from '../database/connection.js';
import { ConfigurationError } from '../database/errors.js';
import { type CallbackKind, watchPool } from '../database/shared-transaction/callback.js';
import { isErrorObject } from '../support/realms.js';
import { warnOnce } from '../support/warnings.js';
import { toResult } from './result.js';

const LAZY_QUERIES = 'an array of queries, which does not run them; await each one';
const ERROR = 'an error, which does not report a failure; throw it instead';
const OBSERVABLE = 'an Observable, which may not have run; return lastValueFrom(observable)';

const warnOfResult = (kind: CallbackKind | 'provider', problem: string): void =>
  warnOnce(`a ${kind} callback returned ${problem} (docs/typescript.md#rules-for-callbacks)`);

/** Checks a callback or its result. A generator's body would not run, although the work would be recorded as done. */
export function rejectGenerator<T>(value: T): T {
  if (types.isGeneratorFunction(value) || types.isGeneratorObject(value)) {
    throw new ConfigurationError('the callback is a generator, so its work would not run; use an async function');
  }
  return value;
}

/** Checks a callback's result, which will be recorded as a success. An error in a `Result` is intended. */
export function checkResult<T>(kind: CallbackKind | 'provider', result: T): T {
  if (isErrorObject(result)) warnOfResult(kind, ERROR);
  else if (isObservable(toResult(result).response)) warnOfResult(kind, OBSERVABLE);
  return rejectGenerator(result);
}

const isObservable = (value: unknown): boolean =>
  ['subscribe', 'pipe'].every(
    (name) => hasMember(value, name) && typeof (value as Record<string, unknown>)[name] === 'function',
  );

/** Calls a callback that runs in the package's transaction. `database` is the object that the application passed. */
export async function runCallback<T>(database: object, kind: CallbackKind, callback: () => T): Promise<Awaited<T>> {
  const result = checkResult(kind, await watchPool(database, kind, callback));
  const { response } = toResult(result);
  // Awaiting the elements is no remedy, because Drizzle would repeat the queries that have already run.
  if (Array.isArray(response) && response.some(isLazy)) warnOfResult(kind, LAZY_QUERIES);
  return result;
}

/** Whether the value is a thenable other than a plain promise. `instanceof` would miss postgres.js's subclass. */
const isLazy = (value?: { then?: unknown }): boolean =>
  typeof value?.then === 'function' && value.constructor?.name !== 'Promise';
