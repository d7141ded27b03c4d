// The routes that match a request, in every major version of Hono.
import type { Context, MiddlewareHandler } from 'hono';

/** The method of middleware, and of `app.all`. */
const ALL = 'ALL';

type Matched = { method: string; path: string; handler: unknown }[];

let helper: ((c: Context) => Matched) | undefined;

/** Hono 5 has removed `c.req.matchedRoutes`. Its replacement is missing in early releases of Hono 4. */
function matchedRoutes(c: Context): Matched {
  const { matchedRoutes } = c.req as { matchedRoutes?: Matched };
  if (matchedRoutes) return matchedRoutes;
  try {
    // eslint-disable-next-line @typescript-eslint/no-require-imports -- Bundlers treat it as optional in a try block.
    helper ??= require('hono/route').matchedRoutes;
    return helper!(c);
  } catch {
    return []; // The request is still protected. The application's Hono may be bundled, and so be another copy.
  }
}

/** The path pattern of the request's route, rather than that of the middleware before it. */
export function patternOf(c: Context): string | undefined {
  const rest = matchedRoutes(c).slice(c.req.routeIndex);
  return (rest.find(({ method }) => method !== ALL) ?? rest.at(-1))?.path;
}

/** Whether only Hono's 404 follows this middleware. Middleware that the application calls itself is not in the list. */
export function isLast(c: Context, middleware: MiddlewareHandler): boolean {
  const matched = matchedRoutes(c);
  return c.req.routeIndex === matched.length - 1 && matched.at(-1)!.handler === middleware;
}
