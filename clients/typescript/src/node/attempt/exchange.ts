// Attempt mode on Node's request and response objects, for the Express, Fastify and NestJS adapters.
import { Claim } from '../../attempt/claim.js';
import { Replacement } from '../../attempt/headers.js';
import type { AttemptRoute, Exchange } from '../../attempt/route.js';
import { type HeaderList, toGroups, toList } from '../../http/response.js';
import { ignore } from '../../support/warnings.js';
import { NodeIncoming } from '../request.js';
import { hasBegun } from '../response.js';
import { keepBody } from '../upload.js';
import { EndEvents } from './end-events.js';
import { Tap, tapOf } from './response-tap.js';
import { Run } from './run.js';

export interface Handler {
  /** Runs the handler without protection. */
  bypass(): void;
  /** Runs the handler, and reports its end to `run`. */
  start(run: Run): void;
  /** Sends an empty response through the application's middleware. */
  sendPlaceholder(): void;
  /** Called when a replay or an error response has replaced the placeholder. */
  onReplaced?(): void;
  /** Called if middleware has responded before the handler could start. */
  onSkipped?(): void;
}

export class NodeExchange<Request extends object> extends NodeIncoming<Request> implements Exchange<Request> {
  missing = tapOf(this.response) ? undefined : ('add app.use(captureBody) before all other middleware' as string);

  outerHeaders(): HeaderList {
    return toList(this.reply.getHeaders());
  }

  hasResponded(): boolean {
    return this.caller?.closed || hasBegun(this.response);
  }

  /**
   * Claims the key, and then starts the handler or sends a replay or an error response. Rejects with any error that the
   * framework should handle.
   */
  async serve(route: AttemptRoute<Request>, handler: Handler): Promise<void> {
    const { reply, response } = this;
    const events = new EndEvents(response); // The client may also leave while the key is being claimed.
    const releaseBody = keepBody(this.raw);
    const reveal = () => {
      events.reveal();
      releaseBody();
    };
    const admission = await route.admit(this).catch((error: unknown) => {
      reveal();
      throw error;
    });
    if (!(admission instanceof Claim) || this.hasResponded()) reveal();
    if (admission === 'unprotected') return handler.bypass();
    if (admission === 'responded' || this.hasResponded()) {
      if (admission instanceof Claim) await admission.skip();
      return handler.onSkipped?.();
    }
    const tap = tapOf(response) ?? new Tap(response);
    if (admission instanceof Claim) {
      // The last argument is set only for Fastify, whose reply has `raw`.
      const run = new Run(admission, tap, events, response, reply.raw && reply);
      void run.ended().then(releaseBody);
      return handler.start(run);
    }

    const replacement = new Replacement(admission, this.outerHeaders());
    for (const [name, value] of toGroups(replacement.placeholder)) {
      reply.removeHeader(name); // Fastify keeps the headers of its reply apart, and prefers them.
      response.setHeader(name, value);
    }
    reply.status(replacement.status);
    tap.replace(replacement, handler.onReplaced ?? ignore);
    handler.sendPlaceholder();
  }
}
