// Renews the lease of an attempt in progress, for `attempt` and for routes.
import type { Row } from '../database/columns.js';
import { ignore } from '../support/warnings.js';

export const LEASE_MS = 30_000;

export class Lease {
  /** The lease survives one failed renewal. */
  readonly intervalMs: number;
  /** When it ends at the earliest, by `performance.now()`; 0 once it is lost. */
  end: number;

  private timer?: NodeJS.Timeout;
  private renewal?: Promise<void>;

  /** The lease counts from now. */
  constructor(
    readonly ms: number,
    private readonly renew: () => Promise<Row>,
  ) {
    this.intervalMs = ms / 3;
    this.end = performance.now() + ms;
  }

  /** Renews the lease until it is lost or `stop` is called. */
  start(keepsProcessAlive: boolean): void {
    const renew = async () => {
      const end = performance.now() + this.ms;
      const row = await this.renew().catch(ignore);
      if (!this.timer) return; // `stop` was called during the renewal.
      if (row) this.end = row.state === 'acquired' ? end : 0;
      if (this.end) this.start(keepsProcessAlive);
    };
    this.timer = setTimeout(() => (this.renewal = renew()), this.intervalMs);
    if (!keepsProcessAlive) this.timer.unref();
  }

  /** Resolves when a running renewal has ended. */
  async stop(): Promise<void> {
    clearTimeout(this.timer);
    this.timer = undefined;
    await this.renewal;
  }
}
