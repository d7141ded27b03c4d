// The routes that match a request, in every major version of Hono.
import type { Context } from 'hono';

/** The method of middleware, and of `app.all`. */
const ALL = 'ALL';

type Matched = { method: string; path: string }[];

let helper: ((c: Context) => Matched) | undefined;

/**
 * Returns the routes and middleware that match the request. Hono 5 has removed `c.req.matchedRoutes`. Its replacement
 * is missing in early releases of Hono 4.
 */
function matchedRoutes(c: Context): Matched {
  const { matchedRoutes } = c.req as { matchedRoutes?: Matched };
  if (matchedRoutes) return matchedRoutes;
  try {
    // eslint-disable-next-line @typescript-eslint/no-require-imports -- Bundlers treat it as optional in a try block.
    helper ??= require('hono/route').matchedRoutes;
    return helper!(c);
  } catch {
    return []; // Only messages need it. The application's Hono may be bundled, and so be another copy.
  }
}

/** The path pattern of the request's route, rather than that of the middleware before it. */
export function patternOf(c: Context): string | undefined {
  const rest = matchedRoutes(c).slice(c.req.routeIndex);
  return (rest.find(({ method }) => method !== ALL) ?? rest.at(-1))?.path;
}
