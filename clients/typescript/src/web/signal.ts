// Hides a disconnect from the signal of a Fetch API request.
import type { Claim } from '../attempt/claim.js';
import { observeReads } from '../support/reads.js';

let isOwnUse = false;

/** Hides the package's use of a signal from `watchOriginal`. Node reads `aborted` when a listener is added. */
function ownUse<T>(action: () => T): T {
  isOwnUse = true;
  try {
    return action();
  } finally {
    isOwnUse = false;
  }
}

export const isAborted = (signal: AbortSignal): boolean => ownUse(() => signal.aborted);

export const onAbort = (signal: AbortSignal, listener: () => void): void =>
  ownUse(() => signal.addEventListener('abort', listener, { once: true }));

/** A copy of the request follows the original signal, and earlier middleware may have passed it on. */
function watchOriginal(claim: Claim, signal: AbortSignal): void {
  const notice = () => claim.doubt.notice();
  // Adding the same listener again has no effect.
  const follow = () => (isAborted(signal) ? notice() : onAbort(signal, notice));
  observeReads(signal, 'addEventListener', () => isOwnUse || follow());
  observeReads(signal, 'aborted', () => {
    if (isOwnUse) return;
    if (isAborted(signal)) notice();
    // Hono's server reads it just before it aborts the signal.
    else void Promise.resolve().then(() => isAborted(signal) || follow());
  });
}

/**
 * Replaces the request's signal with one that aborts only when the run's grace has expired, and returns the original.
 * A provider's SDK that got the original would end its stream early, and retries would get that part.
 */
export function hideDisconnect(claim: Claim, request: Request): AbortSignal {
  const { signal } = request;
  let delayed: AbortController | undefined;
  const abort = () => delayed!.abort(signal.reason);
  function onDisconnect(listener: () => void): void {
    if (isAborted(signal)) listener();
    else onAbort(signal, listener);
  }
  function notice(): true {
    claim.doubt.noticeAbort();
    return true;
  }
  function expire(): void {
    notice();
    // A handler that polls the signal learns of the disconnect only at its next read.
    Object.defineProperty(delayed!.signal, 'aborted', { get: notice });
    abort();
  }
  // The grace starts only here, because a handler that never reads the signal cannot be waiting for it.
  function get(): AbortSignal {
    if (!delayed) onDisconnect(() => claim.grace.start(expire));
    return (delayed ??= new AbortController()).signal;
  }
  function reveal(): void {
    Reflect.deleteProperty(request, 'signal');
    if (delayed) onDisconnect(abort);
  }
  Reflect.defineProperty(request, 'signal', { get, configurable: true });
  watchOriginal(claim, signal);
  claim.onEnd = reveal;
  return signal;
}
