// The interface between an adapter and the rules of a route.
import type { Log } from '../support/warnings.js';
import type { Fingerprint } from '../node/request.js';
import type { HttpResponse } from '../http/stored.js';
import type { Incoming } from '../http/route.js';
import type { Run } from './run.js';

/** What an adapter provides for one request. `request` is the argument of `scope`, `transactionOf` and `afterCommit`. */
export interface Exchange<Request> extends Incoming<Request> {
  /** The framework's log. */
  readonly log?: Log;
  /** The route's path pattern, for warnings. */
  pattern(): string | undefined;
  fingerprint(maxRequestBytes?: number): Promise<Fingerprint>;
  receiveBody(maxBytes: number): Promise<void>;
  hasClientLeft(): boolean;
  /** Starts the handler, and reports its response or error to `run`. */
  start(run: Run): void;
  /**
   * Set if an error is passed to the framework after writes were rolled back. The adapter calls it with the status that
   * the framework chooses, and sends the result instead if there is one.
   */
  reviewErrorStatus?: (status: number) => HttpResponse | undefined;
  /**
   * Calls `listener` with the status that the framework chooses for the error that `serve` is about to throw, or without
   * one if that is not visible.
   */
  watchErrorStatus?(listener: (status?: number) => void): void;
}
