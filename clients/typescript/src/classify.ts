// Translates driver errors to this package's classes.
import * as errors from './errors.js';

const BY_REASON = new Map(Object.values(errors).map((type) => [new type().reason, type]));
// Connection failures, shutdown, serialization failure, deadlock, lock timeout, too many connections, read-only server.
const TEMPORARY = /^(08|57P|25P03|40001|40P01|55P03|53300|25006)/;
const connectionErrors = new WeakSet<object>();

export const IN_FAILED_TRANSACTION = '25P02';

type DriverError = Error & { severity?: string; code?: string; constraint?: string; constraint_name?: string };

/** Unwraps Drizzle's errors. An application's own error is not unwrapped: it has already chosen a response. */
function driverError(error: unknown): DriverError | undefined {
  if (!(error instanceof Error)) return undefined;
  return 'query' in error && error.cause instanceof Error ? error.cause : error;
}

export function sqlstate(error: unknown): string {
  const cause = driverError(error);
  return (cause?.severity && cause.code) ?? '';
}

/** node-postgres reports a failed connection with plain errors, so they are marked where they occur. */
export function markConnectionError(error: unknown): unknown {
  if (error instanceof Error) connectionErrors.add(error);
  return error;
}

/** Returns an error that has a reason as its class, and any other error unchanged. */
export function translate(error: unknown): unknown {
  const cause = driverError(error);
  const type = BY_REASON.get(cause?.constraint ?? cause?.constraint_name ?? '');
  return type ? new type(cause?.message, { cause }) : error;
}

/** Recognizes error reasons, invalid data (class 22) and temporary failures. */
export function classify(error: unknown): errors.IdempotencyError | undefined {
  const cause = driverError(translate(error));
  if (!cause || cause instanceof errors.IdempotencyError) return cause;
  if (sqlstate(cause).startsWith('22')) {
    return new errors.InvalidArgumentError('the request contains a value that the database cannot accept', { cause });
  }
  if (connectionErrors.has(cause) || TEMPORARY.test(sqlstate(cause))) {
    return new errors.UnavailableError('the database could not complete the request', { cause });
  }
  return undefined;
}
