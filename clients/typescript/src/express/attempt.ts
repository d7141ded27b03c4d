// Runs an Express handler in an attempt.
import type { NextFunction, Request, RequestHandler, Response } from 'express';
import { attemptOf } from '../attempt/claim.js';
import { AttemptRoute } from '../attempt/route.js';
import type { RouteOptions } from '../http/options.js';
import { isUnmatched } from '../http/status.js';
import { NodeExchange } from '../node/attempt/exchange.js';
import { wrap } from '../node/response.js';
import { inNextTurn } from '../support/timers.js';
import { isNextError, isRouter, toError } from './next.js';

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
          const outerRoute: unknown = request.route;
          const onNext: NextFunction = (error?: unknown) => {
            if (isRouter(handler) && !isNextError(error)) freeIfUnmatched(request, response, outerRoute);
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

/** The attempt also covers the handlers after the router, so only the response shows that no route has matched. */
function freeIfUnmatched(request: Pick<Request, 'route'>, response: Response, outerRoute: unknown): void {
  wrap(response, 'end', (args, end) => {
    if (request.route === outerRoute && isUnmatched(response.statusCode)) attemptOf(request)?.notPerformed();
    return end(...args);
  });
}
