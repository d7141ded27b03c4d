// Keeps one connection of a pool for the attempts that are running. A burst of new calls or replays would otherwise
// delay their renewals until they lose their leases.
import type { Pool } from 'pg';
import { UnavailableError } from './errors.js';

interface Queue {
  running: number;
  readonly waiting: Set<() => void>;
}

/** node-postgres's default. */
export const POOL_SIZE = 10;

const queues = new WeakMap<Pool, Queue>();

/**
 * Runs a task that needs one connection, for a call that holds no key. Throws `UnavailableError`, without starting the
 * task, if its turn does not come within `timeoutMs`. A timeout of 0 means none.
 */
export async function inTurn<T>(pool: Pool, timeoutMs: number, task: () => Promise<T>): Promise<T> {
  if (!queues.has(pool)) queues.set(pool, { running: 0, waiting: new Set() });
  const queue = queues.get(pool)!;
  if (queue.running < Math.max(1, (pool.options?.max ?? POOL_SIZE) - 1)) queue.running++;
  else await wait(queue, timeoutMs);
  try {
    return await task();
  } finally {
    const [next] = queue.waiting;
    if (next) next();
    else queue.running--;
  }
}

function wait({ waiting }: Queue, timeoutMs: number): Promise<void> {
  return new Promise((resolve, reject) => {
    const timer = timeoutMs ? setTimeout(expire, timeoutMs) : undefined;
    function expire(): void {
      waiting.delete(start);
      reject(new UnavailableError('too many calls are waiting for a database connection'));
    }
    function start(): void {
      waiting.delete(start);
      clearTimeout(timer);
      resolve();
    }
    waiting.add(start);
  });
}
