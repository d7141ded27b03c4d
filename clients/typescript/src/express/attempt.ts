// Runs an Express handler in an attempt.
import type { NextFunction, Request, RequestHandler } from 'express';
import { AttemptRoute } from '../attempt/route.js';
import { enclosingOf } from '../http/nesting.js';
import type { RouteOptions } from '../http/options.js';
import { NodeExchange } from '../node/attempt/exchange.js';
import { inNextTurn } from '../support/timers.js';
import { isNextError, isRouter, toError } from './next.js';

/** Wraps a handler so that it runs only after the key is claimed, and reports its errors and its end to the run. */
export function inAttempt<Params, ResBody, ReqBody, Query>(
  handler: RequestHandler<Params, ResBody, ReqBody, Query>,
  options: RouteOptions<Request>,
): RequestHandler<Params, ResBody, ReqBody, Query> {
  const route = new AttemptRoute(options);
  return (request, response, next) => {
    const exchange = new NodeExchange(request as unknown as Request, response);
    const start = (next: NextFunction) => {
      // The handler may act, and then pass the request to an adapter whose options conflict.
      const enclosing = enclosingOf(request);
      if (enclosing && !isRouter(handler)) enclosing.mayHaveActed = true;
      return handler(request, response, next);
    };
    if (route.bypasses(exchange)) return start(next);
    const call = async (next: NextFunction) => {
      try {
        await start(next);
      } catch (error) {
        next(toError(error));
      }
    };
    exchange
      .serve(route, {
        bypass: () => void call(next),
        sendPlaceholder: () => void response.end(),
        start(run) {
          const onNext: NextFunction = (error?: unknown) => {
            // Express closes the connection for an error after the head, which would lose the bytes that are held back.
            if (isNextError(error) && run.raise()) void run.released.then(() => inNextTurn(() => next(error)));
            else next(error);
          };
          void run.enter(() => call(onNext)).finally(() => run.return());
        },
      })
      .catch((error: unknown) => next(toError(error)));
  };
}
