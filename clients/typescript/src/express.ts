// Idempotency-Key support for Express.
import type { ErrorRequestHandler, NextFunction, Request, RequestHandler } from 'express';
import type { ClientBase } from 'pg';
import { ConfigurationError } from './errors.js';
import { HeldResponse } from './http/hold.js';
import { observeBody } from './http/request.js';
import { problem } from './http/response.js';
import { Route, type RouteOptions } from './http/route.js';

export { transactionalPool } from './pool.js';

export type Options = RouteOptions<Request>;

declare global {
  // eslint-disable-next-line @typescript-eslint/no-namespace -- Express's types are extended through this namespace.
  namespace Express {
    interface Request {
      /** In an idempotent() handler: the request's transaction. Undefined if the request has no key. */
      transaction?: ClientBase;
    }
  }
}

/** Hashes request bodies as they are parsed. Add it before every body parser. */
export const captureBody: RequestHandler = (request, _response, next) => {
  observeBody(request);
  next();
};

/** Error middleware that turns this package's errors and temporary database failures into problem+json responses. */
export const mapErrors: ErrorRequestHandler = (error, _request, response, next) => {
  const mapped = response.headersSent ? undefined : problem(error);
  if (mapped) new HeldResponse(response, response.getHeaders()).send(mapped);
  else next(error);
};

/** Returns `idempotent(handler, options?)`, which runs a route's final handler once per Idempotency-Key. */
export function idempotency(defaults: Options) {
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- These are Express's own defaults.
  return function idempotent<Params = Request['params'], ResBody = any, ReqBody = any, Query = Request['query']>(
    handler: RequestHandler<Params, ResBody, ReqBody, Query>,
    options: Partial<Options> = {},
  ): RequestHandler<Params, ResBody, ReqBody, Query> {
    const route = new Route({ ...defaults, ...options });
    const log = options.log ?? defaults.log ?? console.error;
    return (request, response, next) => {
      if (!route.applies(request)) return handler(request, response, next);
      const routerNext = request.next;
      const held = new HeldResponse(response, response.getHeaders());
      const serving = route.serve(request as unknown as Request, request, held, (transaction, fail) => {
        const onError: NextFunction = (error?: unknown) => {
          if (error && error !== 'route' && error !== 'router') {
            if (!fail(error)) log(error);
          } else if (!response.writableEnded) {
            // Errors in a later handler would not be visible here, so its work could not be rolled back.
            fail(new ConfigurationError('an idempotent() handler must respond instead of calling next()'));
          }
        };
        request.transaction = transaction;
        request.next = onError; // res.render() and res.sendFile() report errors here.
        (async () => handler(request, response, onError))().catch(onError);
      });
      serving.catch((error: unknown) => {
        request.next = routerNext;
        next(error);
      });
    };
  };
}
