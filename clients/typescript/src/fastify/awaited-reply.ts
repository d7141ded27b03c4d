// Lets a Fastify handler await its reply while the response to its error waits for the rollback.
import { finished } from 'node:stream';
import type { FastifyReply } from 'fastify';
import { markEnded, wrap } from '../node/response.js';

/**
 * Makes a handler that awaits the reply wait for the real response to its error, although the reply appears sent. The
 * response's events do not show that response once the client has left, so this class also watches its methods.
 */
export class AwaitedReply {
  private readonly responded = Promise.withResolvers<void>();
  private isResumed = false;

  /** Reports that the error has its response. */
  readonly onResponse = this.responded.resolve;

  constructor(
    private readonly reply: FastifyReply,
    hasClientLeft: () => boolean,
  ) {
    const usual = reply.then.bind(reply);
    const then: typeof usual = (fulfilled, rejected) => {
      // An error handler may await the reply between `hijack` and `end`.
      if (this.isResumed && reply.sent) return usual(fulfilled, rejected);
      const onClose = () => void this.responded.promise.then(() => this.continueHandler(fulfilled));
      if (hasClientLeft()) onClose();
      else finished(reply.raw, onClose);
    };
    reply.then = then;
  }

  /** Calls `handleError`, which continues Fastify's error handling after the rollback, and watches for its response. */
  resume(handleError: () => void): void {
    const { reply } = this;
    this.isResumed = true;
    // On HTTP/2, a destroyed response also finishes. Fastify destroys a streamed one when its client leaves.
    const endings = reply.request.raw.httpVersionMajor === 2 ? ['end', 'destroy'] : ['end'];
    for (const name of endings) wrap(reply.raw, name, (args, call) => (this.onResponse(), call(...args)));
    handleError();
    if (reply.sent) this.onResponse(); // The error handler has hijacked the reply, or other code has responded.
  }

  /**
   * A handler may test `reply.sent` to stop after a rejection. After a disconnect, that can still be false, because
   * HTTP/2 has ignored `end`, or middleware has delayed it.
   */
  private continueHandler(fulfilled: () => void): void {
    if (!this.reply.sent) markEnded(this.reply.raw);
    fulfilled();
  }
}
