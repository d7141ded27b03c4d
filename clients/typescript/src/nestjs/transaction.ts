// Runs a NestJS route in the transaction that stores its key.
import { Observable, type Subscriber } from 'rxjs';
import { ResponseNotStoredError } from '../database/errors.js';
import type { RouteOptions } from '../http/options.js';
import { problem } from '../http/problem.js';
import type { Reply } from '../node/response.js';
import { NodeExchange } from '../node/transaction/exchange.js';
import type { HeldResponse } from '../node/transaction/held-response.js';
import { TransactionRoute } from '../transaction/route.js';
import type { Context, Next } from './types.js';

/** Returns an interceptor function that runs the handler in the request's transaction, or sends a replay. */
export function inTransaction<Request extends object>(options: RouteOptions<Request>) {
  const route = new TransactionRoute(options);
  return (context: Context, next: Next): Observable<unknown> => {
    const reply = context.switchToHttp().getResponse() as Reply;
    const exchange = new NodeExchange(context.switchToHttp().getRequest() as Request, reply);
    if (route.bypasses(exchange)) return next.handle();

    return new Observable((subscriber) => {
      exchange.caller = subscriber;
      void exchange.serve(route, {
        bypass: () => void next.handle().subscribe(subscriber),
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
