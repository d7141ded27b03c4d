// Reads and replaces the response of Hono's context.
import type { Context } from 'hono';

/** The response headers that are already set. Reading c.res would change how Hono merges them with the handler's. */
export const outerHeadersOf = (c: Context): Headers => new Headers(c.newResponse(null).headers);

export function setResponse(c: Context, response: Response): void {
  c.res = undefined; // Otherwise Hono would merge the previous response's headers into this one.
  c.res = response;
}
