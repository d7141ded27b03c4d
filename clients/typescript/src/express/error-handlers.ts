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
  /** The application on which this one is mounted. */
  parent?: Routing;
}

type Observer = Pick<Run, 'enterErrorHandler' | 'resume'>;

const { observers, wrapped } = sharedState('express-error-handlers', {
  observers: new WeakMap<object, Observer>(),
  wrapped: new WeakSet<Layer>(),
});

/** Tells `observer` when a watched error handler receives the request's error, and when it resumes the request. */
export const observeErrors = (request: object, observer: Observer): void => void observers.set(request, observer);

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
    const observer = observers.get(request);
    observer?.enterErrorHandler();
    const resume: NextFunction = (passed?: unknown) => {
      if (!isNextError(passed)) observer?.resume();
      next(passed);
    };
    return handle(error, request, response, resume);
  };

/** Express hides a mounted application in a closure, which sets `request.app` before a query can have finished. */
const discovering =
  (handle: RequestHandler): RequestHandler =>
  (request, response, next) => {
    const outer: Routing = request.app as object;
    handle(request, response, next);
    for (let app = request.app as object as Routing | undefined; app && app !== outer; app = app.parent)
      watchErrorHandlers(app);
  };
