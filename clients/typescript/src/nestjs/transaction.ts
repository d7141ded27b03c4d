// Runs a NestJS route in the transaction that stores its key.
import { Observable, type Subscriber } from 'rxjs';
import { ResponseNotStoredError } from '../database/errors.js';
import { type ErrorContext, errorContext } from '../database/shared-transaction/pool.js';
import type { RouteOptions } from '../http/options.js';
import { problem } from '../http/problem.js';
import { rawResponse, type Reply } from '../node/response.js';
import { NodeExchange } from '../node/transaction/exchange.js';
import type { HeldResponse } from '../node/transaction/held-response.js';
import { TransactionRoute } from '../transaction/route.js';
import type { Context, Next } from './types.js';

const FILTERS = Symbol('context of exception filters');

type Filtered = { [FILTERS]?: ErrorContext };

/** Whether any route can keep its transaction open for an exception filter. */
let waitsForFilters = false;

/**
 * Runs the rest of a request in a context that an error can later complete. NestJS calls exception filters in the
 * context that precedes all interceptors, where their queries would need a second connection.
 */
export function withFilterContext(request: object, next: () => void): void {
  if (waitsForFilters) errorContext.run(((request as Filtered)[FILTERS] = {}), next);
  else next();
}

/** Returns an interceptor function that runs the handler in the request's transaction, or sends a replay. */
export function inTransaction<Request extends object>(options: RouteOptions<Request>) {
  const route = new TransactionRoute(options);
  waitsForFilters ||= route.settings.clientErrors === 'keep';
  return (context: Context, next: Next): Observable<unknown> => {
    const reply = context.switchToHttp().getResponse() as Reply;
    const exchange = new NodeExchange(context.switchToHttp().getRequest() as Request, reply);
    if (route.bypasses(exchange)) return next.handle();

    const filters = (rawResponse(reply).req as Filtered)[FILTERS] ?? {};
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
              const render = () => {
                filters.pool = run.errorQueries;
                subscriber.error(error);
              };
              if (run.cancelled || !raise(error, render)) route.logOf(exchange)(error);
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
function finish(subscriber: Subscriber<unknown>, held: HeldResponse): void {
  if (subscriber.closed) return;
  held.mute();
  subscriber.next(undefined);
  subscriber.complete();
}
