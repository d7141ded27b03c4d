// Keys the digests of a fingerprint, so that a copy of the database is not enough to guess a request's content.
import { createHmac, createSecretKey, type KeyObject } from 'node:crypto';
import { types } from 'node:util';
import { ConfigurationError } from '../../database/errors.js';
import type { Fingerprint } from '../../node/request.js';

/** Returns a copy of the option's value, if it is given. Throws `ConfigurationError` if it cannot be used. */
export function secretOf(options: { fingerprintSecret?: unknown }): KeyObject | undefined {
  // An explicit undefined is usually an unset environment variable.
  if (!('fingerprintSecret' in options)) return undefined;
  const { fingerprintSecret: value } = options;
  const bytes = typeof value === 'string' ? Buffer.from(value) : value;
  if (types.isUint8Array(bytes) && bytes.length) return createSecretKey(bytes);
  throw new ConfigurationError(
    'fingerprintSecret must be a string or a Uint8Array, and not empty; check its environment variable, or omit the option',
  );
}

export function withSecret(fingerprint: Fingerprint, secret?: KeyObject): Fingerprint {
  if (!secret) return fingerprint;
  const hmac = (digest: string) => `hmac:${createHmac('sha256', secret).update(digest).digest('hex')}`;
  return { ...fingerprint, query: hmac(fingerprint.query), body: hmac(fingerprint.body) };
}
