// Runs a NestJS route in the transaction that stores its key.
import type { IncomingMessage } from 'node:http';
import { Observable, type Subscriber } from 'rxjs';
import { ResponseNotStoredError } from '../database/errors.js';
import { type Context, type Next, rawResponse, type Reply } from './types.js';
import type { RouteOptions } from '../http/options.js';
import { problem } from '../http/stored.js';
import type { HeldResponse } from '../node/transaction/held-response.js';
import { NodeExchange } from '../node/transaction/exchange.js';
import { Route } from '../transaction/route.js';

export function inTransaction<Request extends object>(options: RouteOptions<Request>) {
  const route = new Route(options);
  return (context: Context, next: Next): Observable<unknown> => {
    const request = context.switchToHttp().getRequest() as Request & { raw?: IncomingMessage };
    const reply = context.switchToHttp().getResponse() as Reply;
    const raw = request.raw ?? (request as unknown as IncomingMessage);
    const exchange = new NodeExchange<Request>(request, raw, rawResponse(reply));
    if (route.bypasses(exchange)) return next.handle();

    return new Observable((subscriber) => {
      void exchange.serve(route, reply.getHeaders(), {
        reply,
        bypass: () => void next.handle().subscribe(subscriber),
        isCancelled: () => subscriber.closed,
        start(raise, run) {
          let hasResult = false;
          subscriber.add(() => hasResult || run.cancel()); // An outer timeout unsubscribes.
          next.handle().subscribe({
            next(value) {
              hasResult = true;
              run.enterHooks(() => subscriber.next(value)); // Outer interceptors are not part of the handler.
            },
            complete() {
              hasResult = true;
              run.returned(true);
              run.enterHooks(() => subscriber.complete());
            },
            error(error: unknown) {
              if (run.cancelled || !raise(error, () => subscriber.error(error))) route.logOf(exchange)(error);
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
  };
}

/** Lets outer interceptors see the end of a request whose response was sent. NestJS's own response is then ignored. */
export function finish(subscriber: Subscriber<unknown>, held: HeldResponse): void {
  if (subscriber.closed) return;
  held.mute();
  subscriber.next(undefined);
  subscriber.complete();
}
