// Hides a disconnect from the signal of a Fetch API request.
import type { Claim } from '../attempt/claim.js';

/**
 * Replaces the request's signal with one that aborts only when the run's grace has expired, and returns the original.
 * A provider's SDK that got the original would end its stream early, and retries would get that part.
 */
export function hideDisconnect(claim: Claim, request: Request): AbortSignal {
  const { signal } = request;
  let delayed: AbortController | undefined;
  const abort = () => delayed!.abort(signal.reason);
  function onDisconnect(listener: () => void): void {
    if (signal.aborted) listener();
    else signal.addEventListener('abort', listener, { once: true });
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
  claim.onEnd = reveal;
  return signal;
}
