// Runs a Fastify handler in an attempt.
import type {
  FastifyInstance,
  FastifyReply,
  FastifyRequest,
  preHandlerHookHandler,
  RouteHandlerMethod,
  RouteShorthandOptions,
} from 'fastify';
import { AttemptRoute } from '../attempt/route.js';
import { setupError } from '../database/setup-error.js';
import { SAFE_METHODS } from '../http/key.js';
import type { RouteOptions } from '../http/options.js';
import { NodeExchange } from '../node/attempt/exchange.js';
import { isThenable, type Run } from '../node/attempt/run.js';
import { ignore } from '../support/warnings.js';
import { adaptersOf, choiceOf, ifChosen, withAdapter } from './nesting.js';

const INSTALL = "add app.addHook('onRoute', wrapHandler) before the route, and after any hook that calls idempotent()";

/** A member of a route's `config`: the adapters for which `wrapHandler` has wrapped the handler. */
const WRAPPED = Symbol('wrapped');

const wrappedOf = (config: unknown): unknown[] => (config as { [WRAPPED]?: unknown[] } | undefined)?.[WRAPPED] ?? [];

function exchangeOf(request: FastifyRequest, reply: FastifyReply, missing?: string) {
  const exchange = new NodeExchange(request, reply, (error) => request.log.error(error));
  return Object.assign(exchange, { missing });
}

/**
 * An onRoute hook that attempt mode requires: `app.addHook('onRoute', wrapHandler)`, before the routes. The key is
 * claimed in the wrapped handler, and so after every preHandler hook. Other routes are not changed.
 */
export function wrapHandler(
  this: { version: string },
  routeOptions: { config?: unknown; handler: unknown; method?: string | string[] },
): void {
  // The handler of a WebSocket route has other arguments.
  if ([routeOptions.method ?? ''].flat().every((method) => SAFE_METHODS.has(method))) return;
  for (const route of adaptersOf(routeOptions.config)) {
    const wrapped = wrappedOf(routeOptions.config);
    if (!(route instanceof AttemptRoute) || wrapped.includes(route)) continue;
    if (parseInt(this.version) < 5)
      throw setupError("mode 'attempt' needs Fastify 5 or later", 'a-route-is-not-set-up');
    routeOptions.config = { ...(routeOptions.config as object), [WRAPPED]: [...wrapped, route] };
    routeOptions.handler = protect(route, routeOptions.handler as RouteHandlerMethod);
  }
}

/** Wraps a handler so that it runs in an attempt, unless another adapter of the route serves the request. */
function protect(route: AttemptRoute<FastifyRequest>, handler: RouteHandlerMethod): RouteHandlerMethod {
  return function (this: FastifyInstance, request, reply) {
    const exchange = exchangeOf(request, reply);
    const call = () => handler.call(this, request, reply);
    const attempt = () => (route.bypasses(exchange) ? call() : serve(route, exchange, reply, call));
    const choice = choiceOf(route, request, reply);
    if (!choice) return attempt();
    return choice.then((isChosen) => {
      // Undefined means that `choiceOf` has sent an error response.
      const result = isChosen === undefined ? undefined : isChosen ? attempt() : call();
      return result === undefined ? reply : result; // Fastify then waits for the reply.
    });
  };
}

/** Registers the adapter for `wrapHandler`, and adds a preHandler that fails keyed requests if that hook is missing. */
export function inAttempt(
  routeOptions: RouteShorthandOptions,
  options: RouteOptions<FastifyRequest>,
): RouteShorthandOptions {
  const route = new AttemptRoute(options);
  const reportMissing = ifChosen(route, (request, reply, done) => {
    const exchange = exchangeOf(request, reply, INSTALL);
    if (route.bypasses(exchange)) return done();
    exchange.serve(route, { bypass: done, start: ignore, sendPlaceholder: () => void reply.send() }).catch(done);
  });
  const requireWrapper: preHandlerHookHandler = function (request, reply, done) {
    if (wrappedOf(request.routeOptions.config).includes(route)) done();
    else reportMissing.call(this, request, reply, done);
  };
  return {
    ...routeOptions,
    config: withAdapter(routeOptions.config, route),
    preHandler: [routeOptions.preHandler ?? [], requireWrapper].flat(),
  } as RouteShorthandOptions;
}

/**
 * Claims the key, and runs the handler or sends a replay. Settles like the handler's promise. For a handler that
 * responds by itself, it waits for the end of the reply.
 */
function serve(
  route: AttemptRoute<FastifyRequest>,
  exchange: NodeExchange<FastifyRequest>,
  reply: FastifyReply,
  call: () => unknown,
): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const handler = {
      bypass() {
        const result = call();
        resolve(result === undefined ? reply : result);
      },
      start: (run: Run) => resolve(supervise(run, reply, call)),
      sendPlaceholder: () => resolve(reply.send()),
      onSkipped: () => resolve(reply),
    };
    exchange.serve(route, handler).catch(reject);
  });
}

/** Calls the handler, and reports its result, error and end to `run`. Returning `reply` makes Fastify wait for it. */
async function supervise(run: Run, reply: FastifyReply, call: () => unknown): Promise<unknown> {
  try {
    const result = run.enter(call);
    if (result === undefined) return reply;
    const value = isThenable(result) ? await result : result;
    if (value !== undefined || !reply.sent) run.handOver();
    // Fastify sends no empty response to a client that has disconnected.
    return value === undefined && run.lostClientEarly ? reply.send() : value;
  } catch (error) {
    run.raise();
    throw error;
  } finally {
    run.return();
  }
}
