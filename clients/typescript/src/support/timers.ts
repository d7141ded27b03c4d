// Waits for the event loop's next turn. An application's test may have replaced setImmediate with a fake that never
// fires, also in node:timers/promises. Fake timers leave scheduler.yield alone.
import { scheduler } from 'node:timers/promises';

export const nextTurn = (): Promise<void> => scheduler.yield();

export const inNextTurn = (callback: () => unknown): void => void nextTurn().then(() => void callback());

/** Node's timers fire at once for a longer time. */
export const MAX_TIMER_MS = 2 ** 31 - 1;

/** Resolves to undefined if the promise takes longer. */
export function within<T>(ms: number, promise: Promise<T>): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(resolve, ms, undefined);
    void promise.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}
