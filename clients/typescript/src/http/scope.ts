// What a route's `scope` may return.
import { setupError } from '../database/setup-error.js';

/**
 * Return this from `scope` to ignore the request's key, for example for a guest. Do not return it for expired
 * credentials: the retry of a committed request would run again. On a route with `required` or `scopeSetting`, the
 * request gets 500.
 */
export const UNPROTECTED: unique symbol = Symbol.for('pg-idempotency.unprotected');

// TypeScript widens a unique symbol in some return types, so any symbol is accepted here and checked at run time.
export type Scope = string | number | bigint | symbol | null | undefined;

const MAX_SCOPE_BYTES = 255;

/** Returns the scope's name, or undefined for `UNPROTECTED`. */
export function scopeName(
  scope: Scope,
  { required, scopeSetting }: { required?: boolean; scopeSetting?: string },
): string | undefined {
  if (scope === UNPROTECTED) {
    if (!required && !scopeSetting) return undefined;
    throw setupError(
      'scope must not return UNPROTECTED on a route with required or scopeSetting',
      'a-scope-is-rejected',
    );
  }
  const isName = typeof scope === 'string' || typeof scope === 'bigint' || Number.isSafeInteger(scope);
  const name = isName ? String(scope) : '';
  if (name.trim() && !name.includes('\0') && Buffer.byteLength(name) <= MAX_SCOPE_BYTES) return name;
  throw setupError(
    'scope must return a string of 1 to 255 bytes or an integer; authenticate first; ' +
      'return UNPROTECTED only for a guest, and respond with 401 if a login has expired',
    'a-scope-is-rejected',
  );
}
