// Attempt mode on Node's request and response objects, for the Express, Fastify and NestJS adapters.
import type { IncomingMessage, ServerResponse } from 'node:http';
import { ignore } from '../../database/driver.js';
import type { Log } from '../../support/warnings.js';
import { keepBody } from '../disconnect.js';
import { type Fingerprint, fingerprint } from '../request.js';
import { Claim } from '../../attempt/claim.js';
import { EndEvents } from './end-events.js';
import { type Headers, Replacement, toGroups, toList } from '../../attempt/headers.js';
import type { AttemptRoute, Exchange } from '../../attempt/route.js';
import { Run } from './run.js';
import { Tap, tapOf } from './response-tap.js';

/** Express's response, or Fastify's reply. */
export interface Reply {
  raw?: ServerResponse;
  getHeaders(): object;
  status(code: number): unknown;
  removeHeader(name: string): unknown;
}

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

/** Says how to install `captureBody`, unless the response has passed it. */
export const missingCapture = (reply: Reply): string | undefined =>
  tapOf(reply.raw ?? (reply as unknown as ServerResponse))
    ? undefined
    : 'add app.use(captureBody) before all other middleware';

export class NodeExchange<Request extends object> implements Exchange<Request> {
  readonly method: string;
  private readonly raw: IncomingMessage;
  private readonly response: ServerResponse;

  constructor(
    readonly request: Request,
    private readonly reply: Reply,
    readonly missing?: string,
    readonly log?: Log,
  ) {
    this.raw = reply.raw ? (request as { raw: IncomingMessage }).raw : (request as unknown as IncomingMessage);
    this.response = reply.raw ?? (reply as unknown as ServerResponse);
    this.method = this.raw.method ?? '';
  }

  header(name: string): string | undefined {
    return this.raw.headers[name]?.toString();
  }

  fingerprint(maxRequestBytes?: number): Promise<Fingerprint> {
    return fingerprint(this.raw, maxRequestBytes);
  }

  outerHeaders(): Headers {
    return toList(this.reply.getHeaders());
  }

  hasResponded(): boolean {
    return this.response.headersSent;
  }

  /** Rejects with any error that the framework should handle. */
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
