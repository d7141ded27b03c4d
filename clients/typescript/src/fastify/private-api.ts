// What Fastify's route options cannot express. This is the only module that uses a private part of Fastify.
import type { FastifyReply, FastifyRequest, preHandlerHookHandler } from 'fastify';
import { ConfigurationError } from '../database/errors.js';
import { isPromise } from '../support/realms.js';

interface RouteContext {
  preHandler: preHandlerHookHandler[];
  handler(request: FastifyRequest, reply: FastifyReply): unknown;
}

const ON_END = Symbol('onHandlerEnd');
const IS_DUE = Symbol('the last preHandler has not run');

type Tracked = FastifyRequest & { [ON_END]?: (wasAsync: boolean) => void; [IS_DUE]?: boolean };

const wrapped = new WeakSet<RouteContext>();
let contextSymbol: symbol | undefined;

const unsupported = () => new ConfigurationError('pg-idempotency does not support this release of Fastify');

/** Returns Fastify's private context of the request's route, and wraps its handler on first use. */
function contextOf(request: FastifyRequest): RouteContext {
  const members = request as unknown as Record<symbol, RouteContext | undefined>;
  if (!contextSymbol || !members[contextSymbol]) {
    contextSymbol = Object.getOwnPropertySymbols(request).find(({ description }) => description === 'fastify.context');
  }
  const context = contextSymbol && members[contextSymbol];
  if (!context || !Array.isArray(context.preHandler) || typeof context.handler !== 'function') throw unsupported();
  if (!wrapped.has(context)) wrapHandler(context);
  return context;
}

/** Wraps the route's handler to report its end, and to fail if Fastify has skipped the hook of `lastPreHandler`. */
function wrapHandler(context: RouteContext): void {
  wrapped.add(context);
  const { handler } = context;
  // eslint-disable-next-line no-restricted-syntax -- Once per route.
  context.handler = (request: Tracked, reply) => {
    if (request[IS_DUE]) throw unsupported();
    const onEnd = request[ON_END];
    let result: unknown;
    try {
      return (result = handler(request, reply));
    } finally {
      const onSettled = () => onEnd?.(true);
      if (isPromise(result)) result.then(onSettled, onSettled);
      else onEnd?.(false);
    }
  };
}

/**
 * Returns a preHandler hook that makes `hook` run after all the others. A plugin can append its authorization in
 * `onRoute`, after the route's options were built, and a replay must not skip it.
 */
export function lastPreHandler(hook: preHandlerHookHandler): preHandlerHookHandler {
  const extended = new WeakSet<RouteContext>();
  return function (request: Tracked, _reply, done) {
    const context = contextOf(request);
    if (!extended.has(context)) {
      extended.add(context);
      context.preHandler.push((request: Tracked, reply, done) => {
        request[IS_DUE] = false;
        return hook.call(this, request, reply, done);
      });
    }
    request[IS_DUE] = true;
    done();
  };
}

/** Calls `listener` when the handler has returned, or its promise has settled. The route needs `lastPreHandler`. */
export function onHandlerEnd(request: Tracked, listener: (wasAsync: boolean) => void): void {
  request[ON_END] = listener;
}
