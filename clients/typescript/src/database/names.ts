// Checks the values that identify a record. JavaScript callers can pass anything, and the driver converts it to text.
import { setupError } from './setup-error.js';

/** Rejects a value whose text is the same in every call, so that unrelated calls would share a record. */
export function checkName(argument: string, value: unknown): void {
  const problem = problemOf(value);
  if (problem) throw setupError(`${argument} is ${problem}`, 'a-key-or-message-id-is-rejected');
}

/** Follows `prepareValue` of node-postgres. */
function problemOf(value: unknown): string | undefined {
  if (typeof value === 'function') return 'a function; call it, and pass its result';
  if (typeof value !== 'object' || !value || ArrayBuffer.isView(value) || 'toPostgres' in value) return undefined;
  if ('then' in value && typeof value.then === 'function') return 'a promise; await it';
  const isEmpty = Array.isArray(value) ? !value.length : JSON.stringify(value) === '{}';
  return isEmpty ? 'an object that would be stored as {}; pass a string' : undefined;
}
