// Keeps a key replayable if an earlier release stored another fingerprint for the same request.
import { RequestMismatchError } from '../database/errors.js';
import { sharedState } from '../support/copies.js';

/** Maps a fingerprint to its former value. It is not a member, because the whole fingerprint is stored. */
export const formerRequests = sharedState('former-requests', new WeakMap<object, object>());

/**
 * Calls `claim` with the request, and after a mismatch with its former value, if it has one. Once the application's
 * code `hasRun`, a mismatch concerns some other key.
 */
export async function orFormer<R, T>(request: R, claim: (request: R) => Promise<T>, hasRun = () => false): Promise<T> {
  try {
    return await claim(request);
  } catch (error) {
    const former = formerRequests.get(request as object);
    if (!former || !(error instanceof RequestMismatchError) || hasRun()) throw error;
    return claim(former as R);
  }
}
