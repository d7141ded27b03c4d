// One run of a handler on a Node response: finds out when the handler has ended, and whether the response is its own.
import { AsyncLocalStorage, AsyncResource, executionAsyncId, executionAsyncResource } from 'node:async_hooks';
import type { ServerResponse } from 'node:http';
import { type Captured, type Claim, FOREIGN_RESPONSE, GRACE_MS } from '../../attempt/claim.js';
import { nextTurn, within } from '../../support/timers.js';
import { ignore } from '../../support/warnings.js';
import { wrap } from '../response.js';
import type { EndEvents } from './end-events.js';
import type { Tap } from './response-tap.js';

/** Who began the response. Callbacks of some libraries, node-postgres among them, lose the handler's context. */
type Origin = 'handler' | 'middleware' | 'uncertain';

/** How long a handler has to end after its response has failed. One that awaits Fastify's reply never does. */
const FAILING_MS = 1000;

const LATE_FAILURE = 'the handler failed after it had responded';

/** Holds the `startId` of the run whose handler has caused the current code to run. */
const context = new AsyncLocalStorage<number>();

export class Run {
  /** Resolves when the response has been passed on to the client. */
  readonly released: Promise<void>;

  /** Timers with a lower ID were created before the handler started. */
  private readonly startId = new AsyncResource('pg-idempotency').asyncId();
  private readonly returned: Promise<void>;
  private onReturn: () => void = ignore;
  private origin?: Origin;
  private hasReturned = false;
  private hasHandedOver = false;
  private hasRaised = false;
  private hasEndedResponse = false;
  private hasFailedAfterResponding = false;

  /** `reply` is Fastify's, whose `send` runs hooks before it writes. */
  constructor(
    private readonly claim: Claim,
    private readonly tap: Tap,
    private readonly events: EndEvents,
    private readonly response: ServerResponse,
    reply?: object,
  ) {
    this.returned = new Promise((resolve) => (this.onReturn = resolve));
    // Middleware may roll back when it learns of the disconnect, so no later response is stored.
    events.onGiveUp = tap.fail.bind(tap);
    const limit = () => events.limit(claim.lease.ms);
    claim.onTimeout = limit;
    response.once('pipe', limit); // Express's sendFile writes nothing after a disconnect.
    const watch = (target: object, name: string) =>
      wrap(target, name, (args, original) => {
        this.origin ??= this.findOrigin();
        this.hasEndedResponse ||= name === 'end';
        limit();
        return original(...args);
      });
    for (const name of ['writeHead', 'write', 'end']) watch(response, name);
    if (reply) watch(reply, 'send');
    this.released = this.supervise();
  }

  /** Whether the client has disconnected before the response began. */
  get isUnanswered(): boolean {
    return this.events.isGone && !this.origin;
  }

  /** Resolves when the response has failed, or it is complete and the handler has returned. */
  async ended(): Promise<void> {
    await this.released;
    if (this.hasEndedResponse) await this.returned;
  }

  /** Calls the handler. */
  enter<T>(handler: () => T): T {
    return context.run(this.startId, handler);
  }

  /** The handler's function has returned, or its promise has settled. Its callbacks may still respond. */
  return(): void {
    this.hasReturned = true;
    this.onReturn();
  }

  /** The handler has given a result to the framework, which responds. */
  handOver(): void {
    this.hasHandedOver = true;
    this.events.limit(this.claim.lease.ms);
  }

  /** The handler has given an error to the framework. Returns true if its complete response is still being sent. */
  raise(): boolean {
    this.handOver();
    this.hasRaised = true;
    this.hasFailedAfterResponding ||= this.origin !== undefined;
    if (this.response.headersSent && !this.hasEndedResponse) this.tap.fail();
    return this.response.headersSent && this.hasEndedResponse;
  }

  /** The framework has discarded the handler's result, so no response is the handler's. */
  discard(): void {
    this.origin ??= 'middleware';
    this.handOver();
    if (this.events.isGone) this.tap.fail();
  }

  private findOrigin(): Origin {
    if (this.hasHandedOver || context.getStore() === this.startId) return 'handler';
    const isTimer = 'refresh' in executionAsyncResource();
    return isTimer && executionAsyncId() < this.startId ? 'middleware' : 'uncertain';
  }

  private async supervise(): Promise<void> {
    const outcome = await this.tap.record(this.claim, this.events);
    if (typeof outcome !== 'string') await this.recordResponse(outcome);
    else if (this.claim.replacedStatus) await this.claim.finish(outcome, false);
    // Abandoning a stream does not stop the code that writes to it.
    else if (this.events.isGone && this.origin !== 'middleware') await this.claim.finish(outcome, false);
    else if (this.hasReturned) await this.claim.finish(outcome, this.hasHandedOver);
    else
      void within(FAILING_MS, this.returned).then(() => this.claim.finish(outcome, this.hasReturned && this.hasRaised));
    this.tap.release();
    this.events.reveal(typeof outcome !== 'string');
  }

  /** Resolves when the response may be sent. If the handler is still running then, the outcome is recorded later. */
  private async recordResponse(response: Captured): Promise<void> {
    if (!this.hasReturned) await nextTurn();
    if (!this.hasReturned) {
      process.nextTick(() => this.events.finishForHandler());
      await nextTurn();
    }
    const hasOutlived = !this.hasReturned;
    const isCertain = this.origin === 'handler';
    // A handler that has not sent the response continues, or fails when it tries to send its own.
    const isOwn = isCertain || (this.origin !== 'middleware' && !hasOutlived && !this.hasRaised);
    const recorded = this.returned.then(() => {
      // A handler that responds inside its transaction fails afterward if the commit does.
      const own = this.hasFailedAfterResponding ? LATE_FAILURE : response;
      return this.claim.finish(isOwn ? own : FOREIGN_RESPONSE, isCertain || hasOutlived || this.hasHandedOver);
    });
    if (isCertain && hasOutlived) await within(GRACE_MS, this.returned);
    if (this.hasReturned) await recorded;
  }
}

export const isThenable = (value: unknown): value is PromiseLike<unknown> =>
  typeof (value as Partial<PromiseLike<unknown>> | undefined)?.then === 'function';
