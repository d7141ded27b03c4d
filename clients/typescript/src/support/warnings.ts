// Warnings and logged errors.
import { isErrorObject } from './realms.js';

export type Log = (error: unknown) => void;

export const ignore = (): void => {};

/** Falls back to a process warning if `log` throws, because a key's state must not depend on the log. */
export function infallible(log: Log): Log {
  return (error) => {
    try {
      log(error);
    } catch {
      warn(isErrorObject(error) ? error.message : 'the function log has thrown an error');
    }
  };
}

/** Passes a warning to `log`, or emits it as a process warning, which Node prints even if the framework's log is off. */
export function warn(message: string, log?: Log, options?: ErrorOptions): void {
  const warning = Object.assign(new Error(message, options), { name: 'IdempotencyWarning' });
  if (log) return infallible(log)(warning);
  try {
    process.emitWarning(warning);
  } catch {
    process.emitWarning(message, warning.name); // Node.js rejects the Error of another realm, such as Jest's.
  }
}

/** The warnings that this process has given. */
export const warned = new Set<string>();

/** Warns once per process. The message is remembered, so it must not contain a request's data. */
export function warnOnce(message: string, log?: Log): void {
  if (warned.has(message)) return;
  warned.add(message);
  warn(message, log);
}

/** A JSON string in ASCII, which cannot start another line or control a terminal. */
const quote = (value: unknown): string =>
  JSON.stringify(String(value)).replace(/[^ -~]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`);

/** Logs one line that names a key. */
export function warnOfKey(
  problem: string,
  { operation, scope, key }: { operation: string; scope: string; key: string },
  details: Record<string, string>,
  log?: Log,
  cause?: unknown,
): void {
  const fields = Object.entries({ operation, scope, key, ...details }).map(
    ([name, value]) => `${name}=${quote(value)}`,
  );
  warn(`${problem}: ${fields.join(' ')}`, log, cause === undefined ? undefined : { cause });
}
