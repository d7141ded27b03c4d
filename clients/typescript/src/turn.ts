// Waits for the event loop's next turn. An application's test may have replaced setImmediate with a fake that never
// fires, also in node:timers/promises. Fake timers leave scheduler.yield alone.
import { scheduler } from 'node:timers/promises';

export const nextTurn = (): Promise<void> => scheduler.yield();

export const inNextTurn = (callback: () => unknown): void => void nextTurn().then(() => void callback());
