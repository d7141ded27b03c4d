// Waits for the event loop's next turn. An application's test may have replaced setImmediate with a fake that never
// fires, also in node:timers/promises. Fake timers leave scheduler.yield alone.
import { scheduler } from 'node:timers/promises';

export const nextTurn = (): Promise<void> => scheduler.yield();

export const inNextTurn = (callback: () => unknown): void => void nextTurn().then(() => void callback());

/** Node's timers fire at once for a longer time. */
export const MAX_TIMER_MS = 2 ** 31 - 1;

/** Waits for `work`, which must not reject, but for at most `ms` milliseconds. */
export async function atMost(ms: number, work: Promise<unknown>): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  await Promise.race([work, new Promise((resolve) => (timer = setTimeout(resolve, ms)))]);
  clearTimeout(timer);
}
