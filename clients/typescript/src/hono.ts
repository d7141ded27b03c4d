// The Fetch API adapter as Hono middleware.
import type { Context, MiddlewareHandler } from 'hono';
import type { RouteOptions } from './http/options.js';
import { problem } from './http/response.js';
import { Route } from './http/route.js';
import { toResponse, WebExchange } from './http/web.js';

export * from './adapter.js';

export type Options = RouteOptions<Context>;

/** Returns `idempotent(options?)`: middleware that runs the rest of a route once per Idempotency-Key. */
export function idempotency(defaults: Options) {
  return function idempotent(options: Partial<Options> = {}): MiddlewareHandler {
    const route = new Route({ ...defaults, ...options });
    return async (c, next) => {
      // next() does not reject: Hono catches the handler's error, responds to it, and reports it in c.error.
      const handler = async () => {
        await next();
        if (!c.finalized) throw new Error('the handler did not return a response');
        return { response: c.res, error: c.error };
      };
      const exchange = new WebExchange(c, c.req.raw, handler, () => c.req.routePath);
      if (route.bypasses(exchange)) return next();
      exchange.outerHeaders = new Headers(c.res.headers);
      try {
        const response = await route.serve(exchange);
        if (!response) return await next();
        replace(c, toResponse(response, exchange.outerHeaders));
      } catch (error) {
        if (error === c.error) return;
        replace(c, new Response(null, { headers: exchange.outerHeaders }));
        throw error;
      }
    };
  };
}

/** Middleware that turns this package's errors and temporary database failures into problem+json responses. */
export const mapErrors: MiddlewareHandler = async (c, next) => {
  const outerHeaders = new Headers(c.res.headers);
  await next();
  const mapped = c.error && problem(c.error);
  if (mapped) replace(c, toResponse(mapped, outerHeaders));
};

function replace(c: Context, response: Response): void {
  c.res = undefined; // Otherwise Hono would merge the headers of the discarded response into the new one.
  c.res = response;
}
