// Retries the statements that end an attempt, so that a known outcome outlasts a restart or a switchover.
import { setTimeout as sleep } from 'node:timers/promises';
import { type Database, isInOpenTransaction, toDriver } from '../database/driver.js';
import { isBrokenClient, isConflict, isOutage, isPoolTimeout, isReadOnly } from '../database/outage.js';
import { within } from '../support/timers.js';
import type { KnownOutcome, Worker } from './worker.js';

/** These retries follow a closed connection or a conflict, without a warning. Only they may run `record` again. */
const FIRST_PAUSES_MS = [0, 200];
/** postgres.js itself retries a connection, so tries that take longer are logged as a wait. */
const SILENT_MS = 2000;
const MAX_WAIT_MS = 30_000;
const MAX_PAUSE_MS = 250;

/** Runs `action`, and again after each pause for as long as `mayRetry` accepts its error. Throws the last error. */
export async function retry<T>(
  action: () => Promise<T>,
  mayRetry: (error: unknown) => boolean | Promise<boolean>,
  pausesMs: Iterable<number>,
  { keepsProcessAlive = true } = {},
): Promise<T> {
  const pauses = pausesMs[Symbol.iterator]();
  for (;;) {
    try {
      return await action();
    } catch (error) {
      const pause = (await mayRetry(error)) && pauses.next();
      if (!pause || pause.done) throw error;
      await sleep(pause.value, undefined, { ref: keepsProcessAlive });
    }
  }
}

/** Yields pauses until the time `end`. They grow slowly, because each dead connection in a pool costs one try. */
export function* backoff(end: number, maxMs: number): Generator<number> {
  for (let ms = 10, left; (left = end - performance.now()) > 0; ms *= 1.2) yield Math.min(ms, maxMs, left);
}

/** The retries of one call of `attempt`. Unlike a route, it keeps its caller waiting, and may use any library's pool. */
export class Reconnection {
  /** When the wait ends, by `performance.now()`. The first failure sets it. */
  private end = Infinity;

  constructor(
    private readonly database: Database<unknown>,
    private readonly worker: Worker,
    private readonly leaseMs: number,
  ) {}

  get hasExpired(): boolean {
    return performance.now() >= this.end;
  }

  /**
   * Runs `ending`, and retries it twice if `mayRetry` accepts its error. While `mayWait` allows it, also retries after
   * temporary failures, for one lease or 30 seconds, whichever is shorter.
   */
  async run<T>(
    outcome: KnownOutcome,
    ending: () => Promise<T>,
    mayRetry: (error: unknown) => boolean,
    mayWait: () => boolean = () => true,
  ): Promise<T> {
    const mustWait = async (error: unknown) => mayWait() && !this.hasExpired && (await this.isTemporary(error));
    const onFailure = (error: unknown) => {
      this.end = Math.min(this.end, performance.now() + Math.min(this.leaseMs, MAX_WAIT_MS));
      return isConflict(error) ? mayWait() : mayRetry(error);
    };
    const slow = setTimeout(() => mayWait() && this.worker.warnOfWait(outcome), SILENT_MS);
    try {
      return await retry(ending, onFailure, FIRST_PAUSES_MS).finally(() => clearTimeout(slow));
    } catch (error) {
      if (!(await mustWait(error))) throw error;
      this.worker.warnOfWait(outcome);
      // Connecting can hang. A probe can be abandoned then, but `ending` would still run `record` later.
      const probeAndEnd = async () => {
        if (await this.probeInTime()) return ending();
        throw error;
      };
      // A busy pool starts no wait, but is expected when all workers reconnect at once.
      const mustContinue = (next: unknown) => (isPoolTimeout(next) ? mayWait() : mustWait(next));
      return retry(probeAndEnd, mustContinue, backoff(this.end, MAX_PAUSE_MS));
    }
  }

  /** Resolves to true if the database responds before the wait ends. */
  private probeInTime(): Promise<boolean | undefined> {
    const probe = toDriver(this.database).transaction((_, query) => query('SELECT 1', []));
    return within(Math.max(1, this.end - performance.now()), probe.then(Boolean));
  }

  private async isTemporary(error: unknown): Promise<boolean> {
    // In a transaction that the callback has left open, every retry would get the same error.
    if (isConflict(error) || isReadOnly(error)) return !(await isInOpenTransaction(this.database).catch(() => false));
    // An ORM can report the failure of its ROLLBACK instead of the lost connection. A single connection gives the same
    // error, but gives it again for a probe.
    return isBrokenClient(error) ? this.probeInTime().then(Boolean, isOutage) : isOutage(error);
  }
}
