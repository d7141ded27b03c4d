// The interface between an adapter and a route in transaction mode.
import type { HttpResponse } from '../http/response.js';
import type { Incoming } from '../http/route.js';
import type { Log } from '../support/warnings.js';
import type { Run } from './run.js';

export interface Exchange<Request> extends Incoming<Request> {
  receiveBody(maxBytes: number): Promise<void>;
  /** Starts the handler, and reports its response or error to `run`. */
  start(run: Run): void;
  /**
   * Set if an error is passed to the framework after writes were rolled back, or with `passesOn`. The adapter calls it
   * with the status that the framework chooses, and sends the result instead if there is one.
   */
  reviewErrorStatus?: (status: number, log?: Log) => HttpResponse | undefined;
  /** The framework gets the error although the package has a response for it. */
  passesOn?: boolean;
  /** Whether those writes would have stayed with a 4xx. */
  hasLostCommits?: boolean;
  /**
   * Calls `listener` with the status that the framework chooses for the error that `serve` is about to throw, or without
   * one if that is not visible.
   */
  watchErrorStatus?(listener: (status?: number) => void): void;
}
