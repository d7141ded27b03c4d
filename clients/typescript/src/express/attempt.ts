// Runs an Express handler in an attempt.
import type { NextFunction, Request, RequestHandler } from 'express';
import { AttemptRoute } from '../attempt/route.js';
import type { RouteOptions } from '../http/options.js';
import { NodeExchange } from '../node/attempt/exchange.js';
import { inNextTurn } from '../support/timers.js';
import { isNextError, toError } from './next.js';

export function inAttempt<Params, ResBody, ReqBody, Query>(
  handler: RequestHandler<Params, ResBody, ReqBody, Query>,
  options: RouteOptions<Request>,
): RequestHandler<Params, ResBody, ReqBody, Query> {
  const route = new AttemptRoute(options);
  return (request, response, next) => {
    const exchange = new NodeExchange(request as unknown as Request, response);
    if (route.bypasses(exchange)) return handler(request, response, next);
    const call = async (next: NextFunction) => {
      try {
        await handler(request, response, next);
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
