// Retries the statements that end an attempt, so that a known outcome outlasts a restart of the database.
import { setTimeout as sleep } from 'node:timers/promises';
import type { Driver } from '../database/driver.js';
import { isBrokenClient, isOutage, isPoolTimeout } from '../database/outage.js';
import { within } from '../support/timers.js';
import type { KnownOutcome, Ownership } from './ownership.js';

/** These retries replace a closed connection, without a warning. Only they may run `record` again. */
const FIRST_PAUSES_MS = [0, 200];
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
    private readonly driver: Driver<unknown>,
    private readonly owner: Ownership,
    private readonly leaseMs: number,
  ) {}

  get hasExpired(): boolean {
    return performance.now() >= this.end;
  }

  /** Throws unless the database responds. */
  async probe(): Promise<true> {
    await this.driver.transaction((_, query) => query('SELECT 1', []));
    return true;
  }

  /**
   * Runs `ending`, and retries it twice if `mayRetry` accepts its error. Then continues to retry while the database is
   * unavailable and `mayWait` allows it, for one lease, but at most 30 seconds.
   */
  async run<T>(
    outcome: KnownOutcome,
    ending: () => Promise<T>,
    mayRetry: (error: unknown) => boolean,
    mayWait: () => boolean = () => true,
  ): Promise<T> {
    const mustWait = async (error: unknown) => mayWait() && !this.hasExpired && (await this.isUnavailable(error));
    const onFailure = (error: unknown) => {
      this.end = Math.min(this.end, performance.now() + Math.min(this.leaseMs, MAX_WAIT_MS));
      return mayRetry(error);
    };
    try {
      return await retry(ending, onFailure, FIRST_PAUSES_MS);
    } catch (error) {
      if (!(await mustWait(error))) throw error;
      this.owner.warnOfWait(outcome);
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

  private probeInTime(): Promise<true | undefined> {
    return within(Math.max(1, this.end - performance.now()), this.probe());
  }

  /**
   * An ORM can report the failure of its ROLLBACK instead of the lost connection. A single connection gives the same
   * error, but gives it again for a probe.
   */
  private async isUnavailable(error: unknown): Promise<boolean> {
    return isBrokenClient(error) ? this.probeInTime().then(Boolean, isOutage) : isOutage(error);
  }
}
