// Notices an error that a wrapped router handles itself, and so never passes to the adapter. Express has no hook for that.
import type { ErrorRequestHandler, NextFunction } from 'express';
import { sharedState } from '../support/copies.js';
import { isNextError } from './next.js';

interface Layer {
  handle: ErrorRequestHandler & Routing;
  route?: Routing;
}

/** A router or a route has a `stack`. An application has `_router` in Express 4, and `router` in Express 5. */
interface Routing {
  stack?: Layer[];
  _router?: Routing;
  router?: Routing;
}

const { failing, wrapped } = sharedState('express-error-handlers', {
  failing: new WeakSet<object>(),
  wrapped: new WeakSet<Layer>(),
});

/** Whether a watched error handler has received the request's error, and has not resumed the request. */
export const isFailing = (request: object): boolean => failing.has(request);

// Reading `router` throws in Express 4, which has `lazyrouter`.
const stackOf = (owner: Routing): unknown =>
  owner.stack ?? ('lazyrouter' in owner ? owner._router : owner.router)?.stack;

/** Wraps each error handler of a router and its descendants once. Call it for each request, because routers can grow. */
export function watchErrorHandlers(router: object, ancestors: object[] = []): void {
  const stack = stackOf(router);
  if (!Array.isArray(stack) || ancestors.includes(router)) return;
  const path = [...ancestors, router];
  for (const layer of stack as Layer[]) {
    if (layer.handle?.length !== 4) watchErrorHandlers(layer.route ?? layer.handle ?? {}, path);
    else if (!wrapped.has(layer)) watch(layer);
  }
}

function watch(layer: Layer): void {
  const { handle } = layer;
  wrapped.add(layer);
  // eslint-disable-next-line no-restricted-syntax -- Once per layer.
  layer.handle = (error, request, response, next) => {
    failing.add(request);
    const resume: NextFunction = (passed?: unknown) => {
      if (!isNextError(passed)) failing.delete(request);
      next(passed);
    };
    return handle(error, request, response, resume);
  };
}
