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
import type { RouteOptions } from '../http/options.js';
import { NodeExchange } from '../node/attempt/exchange.js';
import { isThenable, type Run } from '../node/attempt/run.js';
import { ignore } from '../support/warnings.js';

const INSTALL = "add app.addHook('onRoute', wrapHandler) before the route";

// Members of a route's `config`, which Fastify passes to onRoute hooks and to requests.
const ROUTE = Symbol('attempt route');
const IS_WRAPPED = Symbol('wrapped');

type Config = { [ROUTE]?: AttemptRoute<FastifyRequest>; [IS_WRAPPED]?: true };

function exchangeOf(request: FastifyRequest, reply: FastifyReply, missing?: string) {
  const exchange = new NodeExchange(request, reply, (error) => request.log.error(error));
  return Object.assign(exchange, { missing });
}

/**
 * An onRoute hook that attempt mode requires: `app.addHook('onRoute', wrapHandler)`, before the routes. The key is
 * claimed in the wrapped handler, and so after every preHandler hook. Other routes are not changed.
 */
export function wrapHandler(this: { version: string }, routeOptions: { config?: unknown; handler: unknown }): void {
  const config = routeOptions.config as Config | undefined;
  const route = config?.[ROUTE];
  if (!route || config[IS_WRAPPED]) return;
  if (parseInt(this.version) < 5) throw setupError("mode 'attempt' needs Fastify 5 or later", 'a-route-is-not-set-up');
  routeOptions.config = { ...config, [IS_WRAPPED]: true };
  const handler = routeOptions.handler as RouteHandlerMethod;
  // eslint-disable-next-line no-restricted-syntax -- Once per route.
  routeOptions.handler = function (this: FastifyInstance, request: FastifyRequest, reply: FastifyReply) {
    const exchange = exchangeOf(request, reply);
    const call = () => handler.call(this, request, reply);
    return route.bypasses(exchange) ? call() : serve(route, exchange, reply, call);
  };
}

export function inAttempt(
  routeOptions: RouteShorthandOptions,
  options: RouteOptions<FastifyRequest>,
): RouteShorthandOptions {
  const route = new AttemptRoute(options);
  const requireWrapper: preHandlerHookHandler = (request, reply, done) => {
    if ((request.routeOptions.config as Config)[IS_WRAPPED]) return done();
    const exchange = exchangeOf(request, reply, INSTALL);
    if (route.bypasses(exchange)) return done();
    exchange.serve(route, { bypass: done, start: ignore, sendPlaceholder: () => void reply.send() }).catch(done);
  };
  const config: Config = { ...routeOptions.config, [ROUTE]: route, [IS_WRAPPED]: undefined };
  return {
    ...routeOptions,
    config,
    preHandler: [routeOptions.preHandler ?? [], requireWrapper].flat(),
  } as RouteShorthandOptions;
}

/** Settles like the handler's promise. For a handler that responds by itself, it waits for the end of the reply. */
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

async function supervise(run: Run, reply: FastifyReply, call: () => unknown): Promise<unknown> {
  try {
    const result = run.enter(call);
    if (result === undefined) return reply;
    const value = isThenable(result) ? await result : result;
    if (value !== undefined || !reply.sent) run.handOver();
    // Fastify sends no empty response to a client that has disconnected.
    return value === undefined && run.isUnanswered ? reply.send() : value;
  } catch (error) {
    run.raise();
    throw error;
  } finally {
    run.return();
  }
}
