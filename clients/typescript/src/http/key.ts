// Where a request's key comes from, and which keys are valid.
import type { IncomingMessage } from 'node:http';
import { InvalidKeyError } from '../database/errors.js';
import { missingInKey } from '../database/names.js';

export const KEY_HEADER = 'Idempotency-Key';
export const SAFE_METHODS = new Set(['GET', 'HEAD', 'OPTIONS']);

// captureBody runs before routing, so it has to consider the key sources of all routes.
const keyHeaders = new Set([KEY_HEADER.toLowerCase()]);
let hasKeyFunction = false;

/** Notes where a route finds its keys, for `mayHaveKey`. */
export function addKeySource({ keyHeader, keyFrom }: { keyHeader?: string; keyFrom?: unknown }): void {
  if (keyFrom) hasKeyFunction = true;
  else if (keyHeader) keyHeaders.add(keyHeader.toLowerCase());
}

/** Whether any route could find a key in the request. */
export function mayHaveKey({ method = '', headers }: IncomingMessage): boolean {
  for (const name of keyHeaders) if (headers[name] !== undefined) return true;
  return hasKeyFunction && !SAFE_METHODS.has(method);
}

/**
 * Returns the key in an Idempotency-Key header, quoted or bare. `name` is the header's name in error messages.
 * Throws `InvalidKeyError` if the header is missing, malformed or repeated. The database checks the length.
 */
export function parseKey(header: string | string[] | null | undefined, name = KEY_HEADER): string {
  const invalid = (problem: string) => new InvalidKeyError(`the ${name} header ${problem}`);
  if (header == null) throw invalid('is required');
  const value = String(header).trim();
  // Finds a comma, or a character that is not printable ASCII.
  const character = /[^ -~]|,/u.exec(value)?.[0];
  if (character === ',') throw invalid('contains a comma or is repeated; send one key without commas');
  if (character) {
    const code = character.codePointAt(0)?.toString(16).toUpperCase().padStart(4, '0');
    throw invalid(`contains the character U+${code}; use only printable ASCII characters`);
  }
  if (value === '' || value === '""') throw invalid('is empty');
  // Group 1 is a quoted key, in which only \" and \\ are escapes. Group 2 is a bare key.
  const match = /^(?:"((?:[^"\\]|\\["\\])+)"|([^"]+))$/.exec(value);
  if (!match) throw invalid('has a misplaced double quote or backslash; within quotes, write them as \\" and \\\\');
  return rejectMissing(match[2] ?? match[1].replace(/\\(.)/g, '$1'));
}

/** Checks the result of `keyFrom`. */
export function checkKey(key: unknown): string {
  if (key == null) throw new InvalidKeyError('an idempotency key is required');
  // A lone surrogate would be sent as U+FFFD, so that different keys would match.
  if (typeof key === 'string' && key && !/[\0\p{Surrogate}]/u.test(key)) return rejectMissing(key);
  throw new InvalidKeyError('the idempotency key must be a string of valid characters, not empty and without NUL');
}

/** fetch() sends an unset variable as the text "undefined", which would be the key of all that client's requests. */
function rejectMissing(key: string): string {
  const missing = missingInKey(key);
  if (!missing) return key;
  throw new InvalidKeyError(`the idempotency key contains ${missing}; send a unique value for each operation`);
}
