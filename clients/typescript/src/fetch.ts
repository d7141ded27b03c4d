// Idempotency-Key support for handlers that take a Request and return a Response, such as Next.js route handlers.
import { ConfigurationError } from './errors.js';
import type { RouteOptions } from './http/options.js';
import { problem } from './http/response.js';
import { Route } from './http/route.js';
import { toResponse, WebExchange } from './http/web.js';

export * from './adapter.js';

export type Options<R extends Request = Request> = RouteOptions<R>;

/** Returns `idempotent(handler, options?)`, which runs a handler once per Idempotency-Key. */
export function idempotency<Base extends Request = Request>(defaults: Options<Base>) {
  return function idempotent<R extends Base, Rest extends unknown[]>(
    handler: (request: R, ...rest: Rest) => Response | Promise<Response>,
    options: Partial<Options<R>> = {},
  ): (request: R, ...rest: Rest) => Promise<Response> {
    const route = new Route<R>({ ...defaults, ...options });
    return async (request, ...rest) => {
      const exchange = new WebExchange(request, request, async () => {
        try {
          return { response: await handler(request, ...rest) };
        } catch (error) {
          throw isRedirect(error) ? new ConfigurationError(THROWN_REDIRECT, { cause: error }) : error;
        }
      });
      const response = route.bypasses(exchange) ? undefined : await route.serve(exchange);
      return response ? toResponse(response) : handler(request, ...rest);
    };
  };
}

/** Wraps a handler, and turns this package's errors and temporary database failures into problem+json responses. */
export function mapErrors<Arguments extends unknown[]>(
  handler: (...args: Arguments) => Response | Promise<Response>,
): (...args: Arguments) => Promise<Response> {
  return async (...args) => {
    try {
      return await handler(...args);
    } catch (error) {
      const mapped = problem(error);
      if (!mapped) throw error;
      return toResponse(mapped);
    }
  };
}

const THROWN_REDIRECT = 'a thrown redirect would report success after a rollback; return Response.redirect() instead';

/** Next.js, React Router and SvelteKit redirect by throwing. */
function isRedirect(error: unknown): boolean {
  const { digest, status } = (error ?? {}) as { digest?: unknown; status?: unknown };
  if (typeof digest === 'string') return digest.startsWith('NEXT_REDIRECT');
  return !(error instanceof Error) && typeof status === 'number' && status < 400;
}
