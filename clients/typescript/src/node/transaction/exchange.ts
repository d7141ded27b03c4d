// Serves a route on Node's request and response objects, for the Express, Fastify and NestJS adapters.
import type { Exchange } from '../../transaction/exchange.js';
import type { TransactionRoute } from '../../transaction/route.js';
import type { Run } from '../../transaction/run.js';
import { NodeIncoming } from '../request.js';
import { hasBegun, wrap } from '../response.js';
import { keepBody, receiveNodeBody } from '../upload.js';
import { HeldResponse } from './held-response.js';

export interface Handler {
  /** Starts the application's handler, and reports its errors to `raise`. Its response is captured. */
  start(raise: (error: unknown, render: () => void) => boolean, run: Run): void;
  /** Runs the handler without protection. */
  bypass(): void;
  /** Passes an error to the framework, after the rollback. */
  fail(error: unknown, held: HeldResponse): void;
  /** Called after the adapter has sent a response. */
  sent?(held: HeldResponse): void;
}

/** Ends a request that outer middleware has timed out while it waited for a connection. */
const TOO_LATE = new Error('the request ended before its handler started');

export class NodeExchange<Request extends object> extends NodeIncoming<Request> implements Exchange<Request> {
  reviewErrorStatus?: Exchange<Request>['reviewErrorStatus'];
  private held!: HeldResponse;
  private handler!: Handler;
  private run?: Run;
  private onErrorStatus?: (status?: number) => void;

  /** Runs the request through the route, and then sends its response or passes its error to the framework. */
  async serve(route: TransactionRoute<Request>, handler: Handler): Promise<void> {
    const held = (this.held = new HeldResponse(this.response, this.reply.getHeaders()));
    this.handler = handler;
    const releaseBody = keepBody(this.raw);
    try {
      const response = await route.serve(this);
      if (!response) return handler.bypass();
      held.send(response);
      handler.sent?.(held);
    } catch (error) {
      if (error === TOO_LATE) return this.onErrorStatus?.();
      // An error handler may depend on the status and the headers that were set before the error.
      if (this.run?.raised && !held.started) held.release();
      else held.reset();
      if (this.onErrorStatus) this.reportStatus(held, this.onErrorStatus);
      if (this.reviewErrorStatus) held.review(this.reviewErrorStatus);
      handler.fail(error, held);
    } finally {
      releaseBody();
    }
  }

  watchErrorStatus(listener: (status?: number) => void): void {
    this.onErrorStatus = listener;
  }

  /**
   * Calls `listener` with the status of the framework's error response, or without one if none is visible. The
   * framework may not respond at all to a client that has left.
   */
  private reportStatus(held: HeldResponse, listener: (status?: number) => void): void {
    if (hasBegun(this.response) || this.hasClientLeft()) return listener();
    this.response.once('close', () => listener());
    held.review((status) => void listener(status));
  }

  receiveBody(maxBytes: number): Promise<void> {
    return receiveNodeBody(this.raw, maxBytes);
  }

  /** Starts buffering the response, and calls the handler in the run's asynchronous context. */
  start(run: Run): void {
    const { raw, reply, held } = this;
    if (this.response.writableEnded || this.caller?.closed) throw TOO_LATE;
    this.run = run;
    if (run.settings.usesContext && !raw.readableEnded) {
      // Stream events do not inherit the context of the code that added their listeners.
      wrap(raw, 'emit', (args, emit) => (args[0] === 'close' ? emit('close') : run.enter(() => emit(...args))));
    }
    held.hold(run);
    // The hooks and middleware that these methods call, such as a session store's, are not part of the handler.
    for (const name of run.watcher ? ['send', 'json'] : []) {
      if (Reflect.get(reply, name)) wrap(reply, name, (args, send) => run.enterHooks(() => send(...args)));
    }
    run.enter(() => this.handler.start((error, render) => this.raise(run, error, render), run));
  }

  private raise(run: Run, error: unknown, render: () => void): boolean {
    const { held } = this;
    const resume = () => {
      held.isFailing = false;
      render();
    };
    // A second error must not close the response to the error handler of the first.
    if (!run.raised) held.isFailing = true;
    return run.raise(error, held.started ? undefined : resume);
  }
}
