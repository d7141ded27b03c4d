// Idempotency-Key support for NestJS, on Express or Fastify.
import type { IncomingMessage, ServerResponse } from 'node:http';
import { Observable, type Subscriber } from 'rxjs';
import { ResponseNotStoredError } from './errors.js';
import { type Headers, HeldResponse } from './http/hold.js';
import { NodeExchange } from './http/node.js';
import type { RouteOptions } from './http/options.js';
import { observeBody } from './http/request.js';
import { problem } from './http/response.js';
import { Route } from './http/route.js';

export * from './adapter.js';

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- NestJS's own default, since guards add properties.
type AnyRequest = any;

export type Options<Request = AnyRequest> = RouteOptions<Request>;

/** The parts of NestJS's ExecutionContext and CallHandler that the interceptor uses. */
interface Context {
  getType(): string;
  switchToHttp(): { getRequest(): unknown; getResponse(): unknown };
}
interface Next {
  handle(): Observable<unknown>;
}

/** Express's response, or Fastify's reply. */
interface Reply {
  raw?: ServerResponse;
  getHeaders(): Headers;
}
const rawResponse = (reply: Reply) => reply.raw ?? (reply as ServerResponse);

/** Hashes request bodies as they are parsed. Pass it to `app.use` before the application is initialized. */
export function captureBody(request: IncomingMessage, _response: unknown, next: () => void): void {
  observeBody(request);
  next();
}

/** Runs a route once per Idempotency-Key. The key is reserved after the guards and before the pipes. */
export class IdempotencyInterceptor<Request extends object = AnyRequest> {
  private readonly route: Route<Request>;

  constructor(options: Options<Request>) {
    this.route = new Route(options);
  }

  intercept(context: Context, next: Next): Observable<unknown> {
    if (context.getType() !== 'http') return next.handle();
    const { route } = this;
    const request = context.switchToHttp().getRequest() as Request & { raw?: IncomingMessage };
    const reply = context.switchToHttp().getResponse() as Reply;
    const raw = request.raw ?? (request as unknown as IncomingMessage);
    const exchange = new NodeExchange<Request>(request, raw, rawResponse(reply));
    if (route.bypasses(exchange)) return next.handle();

    return new Observable((subscriber) => {
      void exchange.serve(route, reply.getHeaders(), {
        bypass: () => void next.handle().subscribe(subscriber),
        start(raise) {
          next.handle().subscribe({
            next: (value) => subscriber.next(value),
            complete: () => subscriber.complete(),
            error(error: unknown) {
              if (!raise(error, () => subscriber.error(error))) route.logOf(exchange)(error);
            },
          });
        },
        fail(cause, held) {
          if (!subscriber.closed) return subscriber.error(cause);
          // NestJS has finished with the request, so no exception filter can respond to a failed COMMIT.
          const error = new ResponseNotStoredError('the transaction did not commit', { cause });
          held.send(problem(error, route.logOf(exchange))!);
        },
        sent: (held) => finish(subscriber, held),
      });
    });
  }
}

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- A string or a symbol does not name the provider's type.
type AnyProvider = any;

/**
 * Returns `idempotent(options?)`, which creates an interceptor class for `@UseInterceptors`. At startup, NestJS injects
 * the provider that `token` names, and `getDefaults` turns it into options.
 */
export function idempotency<Provider = AnyProvider, Request extends object = AnyRequest>(
  token: (abstract new (...args: never[]) => Provider) | string | symbol,
  getDefaults: (provider: Provider) => Options<Request>,
) {
  return function idempotent(
    options: Partial<Options<Request>> = {},
  ): new (provider: Provider) => IdempotencyInterceptor<Request> {
    class InjectedIdempotencyInterceptor extends IdempotencyInterceptor<Request> {
      constructor(provider: Provider) {
        super({ ...getDefaults(provider), ...options });
      }
    }
    // TypeScript emits the same metadata for an @Injectable() class. NestJS has loaded reflect-metadata.
    const { defineMetadata } = Reflect as unknown as { defineMetadata(key: string, value: unknown, on: object): void };
    defineMetadata('design:paramtypes', [token], InjectedIdempotencyInterceptor);
    return InjectedIdempotencyInterceptor;
  };
}

/** An interceptor that turns this package's errors and temporary database failures into problem+json responses. */
export const mapErrors = {
  intercept(context: Context, next: Next): Observable<unknown> {
    if (context.getType() !== 'http') return next.handle();
    const reply = context.switchToHttp().getResponse() as Reply;
    return new Observable((subscriber) =>
      next.handle().subscribe({
        next: (value) => subscriber.next(value),
        complete: () => subscriber.complete(),
        error(error: unknown) {
          const mapped = rawResponse(reply).headersSent ? undefined : problem(error);
          if (!mapped) return subscriber.error(error);
          const held = new HeldResponse(rawResponse(reply), reply.getHeaders());
          held.send(mapped);
          finish(subscriber, held);
        },
      }),
    );
  },
};

/** Lets outer interceptors see the end of a request whose response was sent. NestJS's own response is then ignored. */
function finish(subscriber: Subscriber<unknown>, held: HeldResponse): void {
  if (subscriber.closed) return;
  held.mute();
  subscriber.next(undefined);
  subscriber.complete();
}
