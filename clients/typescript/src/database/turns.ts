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

/** How many calls may wait inside a pool of unknown size. A renewal waits behind no more than these. */
const MAX_CONNECTING = 32;
const CONNECTING_TIMEOUT_MS = 60_000;

const queues = new WeakMap<object, Queue>();

/**
 * Runs a task that needs one connection, for a call that holds no key. Throws `UnavailableError`, without starting the
 * task, if its turn does not come within `timeoutMs`. A timeout of 0 means none.
 */
export const inTurn = <T>(pool: Pool, timeoutMs: number, task: () => Promise<T>): Promise<T> =>
  limited(pool, Math.max(1, (pool.options?.max ?? POOL_SIZE) - 1), timeoutMs, () => task());

/** For a pool of unknown size. The turn ends when the task calls `onConnect`, so a large pool can be used fully. */
export const inTurnUntilConnected = <T>(database: object, task: (onConnect: () => void) => Promise<T>): Promise<T> =>
  limited(database, MAX_CONNECTING, CONNECTING_TIMEOUT_MS, task);

async function limited<T>(
  owner: object,
  limit: number,
  timeoutMs: number,
  task: (endTurn: () => void) => Promise<T>,
): Promise<T> {
  if (!queues.has(owner)) queues.set(owner, { running: 0, waiting: new Set() });
  const queue = queues.get(owner)!;
  if (queue.running < limit) queue.running++;
  else await wait(queue, timeoutMs);
  let hasEnded = false;
  function endTurn(): void {
    if (hasEnded) return;
    hasEnded = true;
    const [next] = queue.waiting;
    if (next) next();
    else queue.running--;
  }
  try {
    return await task(endTurn);
  } finally {
    endTurn();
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
