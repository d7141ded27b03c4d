// Checks the values that identify a record. JavaScript callers can pass anything, and the driver converts it to text.
import { isErrorObject } from '../support/realms.js';
import { withEntry } from '../support/troubleshooting.js';
import { warnOnce } from '../support/warnings.js';
import { setupError } from './setup-error.js';

type Argument = 'scope' | 'subscriber' | 'key' | 'messageId';

const ENTRY = 'a-key-or-message-id-is-rejected';
const PROMISE_TEXT = '[object Promise]';
// A producer in another language may have built the ID. Random IDs end in three given letters too often.
const MISSING = /(?:undefined|null|None|(?<![A-Za-z0-9])NaN)$/;

/** Like `toName`, but also finds mistakes in a template string. Not for stored names, which must stay usable. */
export function checkName(argument: Argument, value: string, warn: (message: string) => void = warnOnce): string {
  const name = toName(argument, value);
  if (argument === 'key' || argument === 'messageId') warnOfMissingValue(argument, name, warn);
  const found = typeof name === 'string' && [PROMISE_TEXT, '[object Object]'].find((text) => name.includes(text));
  if (!found) return name;
  const remedy = found === PROMISE_TEXT ? 'await the promise' : "use the object's ID";
  const problem = `${argument} contains ${found}, so unrelated calls can share a record; ${remedy}`;
  // One user would get another's response.
  if (argument === 'scope' && found === PROMISE_TEXT) throw setupError(problem, ENTRY);
  warn(withEntry(problem, ENTRY));
  return name;
}

/** Only warns, because such an ID can be intended. */
function warnOfMissingValue(argument: Argument, id: unknown, warn: (message: string) => void): void {
  const missing = (typeof id === 'string' || typeof id === 'number') && MISSING.exec(String(id));
  if (!missing) return;
  const problem = `${argument} ends in ${missing[0]}, so later calls may be skipped as duplicates`;
  warn(withEntry(`${problem}; check that the value from which it is built is not missing`, ENTRY));
}

/** Returns the value to send. Rejects one whose text is the same in every call, since calls would share a record. */
export function toName<T>(argument: Argument, value: T): T | string {
  const invalid = (problem: string) => setupError(`${argument} is ${problem}`, ENTRY);
  if (typeof value === 'function') throw invalid('a function; call it, and pass its result');
  // These cases follow `prepareValue` of node-postgres.
  if (typeof value !== 'object' || !value || ArrayBuffer.isView(value) || 'toPostgres' in value) return value;
  if ('then' in value && typeof value.then === 'function') throw invalid('a promise; await it');
  if (Array.isArray(value) ? value.length : hasJson(value)) return value;
  const text = typeof value.toString === 'function' && !isErrorObject(value) ? String(value) : '';
  if (text && !text.startsWith('[object ')) return text;
  throw invalid('an object that would be stored as {}, or cannot be stored; pass a string');
}

/** False for an object that has only private fields, or has a bigint or a circular reference. */
function hasJson(value: object): boolean {
  try {
    return JSON.stringify(value) !== '{}';
  } catch {
    return false;
  }
}
