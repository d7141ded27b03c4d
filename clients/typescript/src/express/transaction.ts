// Runs an Express handler in the transaction that stores its key.
import type { NextFunction, Request, RequestHandler } from 'express';
import type { ClientBase } from 'pg';
import { unsupported } from '../database/shared-transaction/rejection-errors.js';
import { enclosingOf, setEnclosing } from '../http/nesting.js';
import type { RouteOptions } from '../http/options.js';
import { NodeExchange } from '../node/transaction/exchange.js';
import { isPromise } from '../support/realms.js';
import { TransactionRoute } from '../transaction/route.js';
import { observeErrors, watchErrorHandlers } from './error-handlers.js';
import { isNextError, isRouter, toError } from './next.js';

declare global {
  // eslint-disable-next-line @typescript-eslint/no-namespace -- Express's types are extended through this namespace.
  namespace Express {
    interface Request {
      /** In an idempotent() handler: a client in the request's transaction, if it has one. See `transactionOf`. */
      transaction?: ClientBase;
    }
  }
}

/** Rolls back a request that has matched none of the router's routes. */
const PASSED_ON = new Error('the request has left the router');

/**
 * Wraps a handler so that it runs in the request's transaction. Its `next` is replaced, so that an error rolls back.
 */
export function inTransaction<Params, ResBody, ReqBody, Query>(
  handler: RequestHandler<Params, ResBody, ReqBody, Query>,
  options: RouteOptions<Request>,
): RequestHandler<Params, ResBody, ReqBody, Query> {
  const route = new TransactionRoute(options);
  const watchesErrors = isRouter(handler) && route.settings.clientErrors === 'roll back if thrown';
  return (request, response, leave) => {
    const outer = enclosingOf(request);
    const next: NextFunction = (error?: unknown) => {
      setEnclosing(request, outer);
      leave(error);
    };
    const exchange = new NodeExchange(request as unknown as Request, response);
    if (watchesErrors && outer?.hasTransaction) watchErrorHandlers(handler); // The outer adapter cannot see this router.
    if (route.bypasses(exchange)) return handler(request, response, next);
    const routerNext = request.next;
    const outerRoute: unknown = request.route;
    const call = async () => handler(request, response, next);
    /** Passes an error, or a request that the router has not matched, on to Express. */
    const forward = (error: unknown) => {
      request.next = routerNext;
      if (error !== PASSED_ON) return next(error);
      if (!outer?.hasTransaction) route.bindPool(exchange);
      // A later handler must not succeed after the router's writes were discarded.
      next(
        exchange.reviewErrorStatus &&
          unsupported('a router in idempotent() has written, but none of its routes has responded'),
      );
    };
    void exchange.serve(route, {
      bypass: () => void call().catch((error: unknown) => next(toError(error))),
      fail: forward,
      start(raise, run) {
        if (watchesErrors) watchErrorHandlers(handler);
        observeErrors(request, run);
        /** The handler's `next`. */
        const onError: NextFunction = (error?: unknown) => {
          if (!isNextError(error)) {
            if (response.writableEnded) return;
            // For HEAD, Express sets the route even if it has no handler for that method.
            const isUnmatched = request.route === outerRoute || request.method === 'HEAD';
            if (isRouter(handler) && isUnmatched) return void run.raise(PASSED_ON);
            // Errors in a later handler would not be visible here, so its work could not be rolled back.
            error = unsupported('an idempotent() handler must respond instead of calling next()');
          }
          if (!raise(error, () => forward(error))) route.logOf(exchange)(error);
        };
        request.next = onError; // res.render() and res.sendFile() report errors here.
        const runToEnd = async () => {
          const result: unknown = handler(request, response, onError);
          await result;
          run.returned(isPromise(result));
        };
        runToEnd().catch((error: unknown) => onError(toError(error)));
      },
    });
  };
}
