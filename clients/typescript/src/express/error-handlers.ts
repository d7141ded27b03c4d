// Notices an error that a wrapped router handles itself, and so never passes to the adapter. Express has no hook for that.
import type { ErrorRequestHandler, NextFunction, RequestHandler } from 'express';
import { sharedState } from '../support/copies.js';
import type { Run } from '../transaction/run.js';
import { isNextError } from './next.js';

interface Layer {
  name?: string;
  handle: (ErrorRequestHandler | RequestHandler) & Routing;
  route?: Routing;
}

/** A router or a route has a `stack`. An application has `_router` in Express 4, and `router` in Express 5. */
interface Routing {
  stack?: Layer[];
  _router?: Routing;
  router?: Routing;
}

type Observer = Pick<Run, 'enterErrorHandler' | 'resume'>;

const wrapped = sharedState('express-error-handlers', new WeakSet<Layer>());
// In a WeakMap, the observer would keep each request alive until a full garbage collection.
const OBSERVER = Symbol.for('pg-idempotency.v1.error-observer');

/** Lets `observer` call the request's watched error handlers, and the handlers that they resume. */
export const observeErrors = (request: object, observer: Observer): void =>
  void Object.defineProperty(request, OBSERVER, { value: observer, configurable: true });

// Reading `router` throws in Express 4, which has `lazyrouter`.
const stackOf = (owner: Routing): unknown =>
  owner.stack ?? ('lazyrouter' in owner ? owner._router : owner.router)?.stack;

/** Wraps each error handler of a router and its descendants once. Call it for each request, because routers can grow. */
export function watchErrorHandlers(router: object, ancestors: object[] = []): void {
  const stack = stackOf(router);
  if (!Array.isArray(stack) || ancestors.includes(router)) return;
  const path = [...ancestors, router];
  for (const layer of stack as Layer[]) {
    if (wrapped.has(layer)) continue;
    if (layer.handle?.length === 4) replace(layer, reporting(layer.handle as ErrorRequestHandler));
    else if (layer.name === 'mounted_app') replace(layer, discovering(layer.handle as RequestHandler));
    else watchErrorHandlers(layer.route ?? layer.handle ?? {}, path);
  }
}

function replace(layer: Layer, handle: Layer['handle']): void {
  wrapped.add(layer);
  layer.handle = handle;
}

const reporting =
  (handle: ErrorRequestHandler): ErrorRequestHandler =>
  (error, request, response, next) => {
    const observer = Reflect.get(request, OBSERVER) as Observer | undefined;
    if (!observer) return handle(error, request, response, next);
    const resume: NextFunction = (passed?: unknown) =>
      isNextError(passed) ? next(passed) : observer.resume(() => next(passed));
    return observer.enterErrorHandler(() => handle(error, request, response, resume));
  };

/** Express hides a mounted application in a closure. It sets `request.app`, and then `params` before each layer. */
const discovering =
  (handle: RequestHandler): RequestHandler =>
  (request, response, next) => {
    let { app, params } = request;
    const set = (value: typeof params) => {
      params = value;
      if (request.app !== app) watchErrorHandlers((app = request.app));
    };
    Object.defineProperty(request, 'params', { get: () => params, set });
    try {
      handle(request, response, next);
    } finally {
      Object.defineProperty(request, 'params', { value: request.params, writable: true });
    }
  };
