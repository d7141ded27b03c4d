// The attempts that this process has not finished, and waiting for them before it exits.
import { InvalidArgumentError } from '../database/errors.js';
import { sharedState } from '../support/copies.js';
import { MAX_TIMER_MS, nextTurn, within } from '../support/timers.js';
import { numeric, readValue } from './option-rules.js';

interface Running {
  warn(reason: string): void;
}

const { running, waiting } = sharedState('running', { running: new Set<Running>(), waiting: new Set<() => void>() });

const TIMEOUT = numeric('a number of milliseconds', (ms) => !isNaN(ms));

export const track = (attempt: Running): void => void running.add(attempt);

export function untrack(attempt: Running): void {
  running.delete(attempt);
  if (!running.size) for (const wake of waiting) wake();
}

/**
 * Waits until no attempt of this process is running or being recorded, but for at most `timeoutMs` milliseconds. That
 * includes calls of `attempt`, requests whose client has left or whose handler continues after responding, and
 * attempts that begin meanwhile. Call it after the server has stopped accepting requests, and before you end the pool.
 *
 * Returns the number of attempts that remain, and logs their keys. Throws only for an invalid `timeoutMs`.
 */
export async function drainAttempts(timeoutMs: number): Promise<number> {
  const end = performance.now() + readValue('timeoutMs', timeoutMs, TIMEOUT, InvalidArgumentError);
  // In the next turn, a finished attempt has released its response, and its caller may have begun another.
  await nextTurn();
  while (running.size && performance.now() < end) {
    const { promise: idle, resolve: wake } = Promise.withResolvers<void>();
    waiting.add(wake);
    await within(Math.min(end - performance.now(), MAX_TIMER_MS), idle);
    waiting.delete(wake);
    await nextTurn();
  }
  for (const attempt of running) attempt.warn('still running at the limit of drainAttempts');
  const remaining = running.size;
  if (remaining) await nextTurn(); // Node prints a process warning in a later tick, and the caller is about to exit.
  return remaining;
}
