// Reads the request and replaces the response of Hono's context.
import type { IncomingMessage } from 'node:http';
import type { Context } from 'hono';
import type { Fingerprint } from '../http/fingerprint/request.js';
import { webFingerprint } from '../web/request.js';

/**
 * Returns the request's fingerprint. Also accepts a body that earlier middleware has read through Hono, unless Hono has
 * kept only its parsed form.
 */
export async function honoFingerprint({ req: request, env }: Context, maxRequestBytes?: number): Promise<Fingerprint> {
  const { raw } = request;
  const incoming = (env as { incoming?: IncomingMessage } | undefined)?.incoming;
  const isKept = raw.bodyUsed && ['arrayBuffer', 'blob', 'text'].includes(Object.keys(request.bodyCache)[0]);
  if (!isKept) return webFingerprint(raw, maxRequestBytes, incoming);
  const copy = new Request(raw.url, { method: raw.method, headers: raw.headers, body: await request.arrayBuffer() });
  return webFingerprint(copy, maxRequestBytes, incoming);
}

/** The response headers that are already set. Reading c.res would change how Hono merges them with the handler's. */
export const outerHeadersOf = (c: Context): Headers => new Headers(c.newResponse(null).headers);

export function setResponse(c: Context, response: Response): void {
  c.res = undefined; // Otherwise Hono would merge the previous response's headers into this one.
  c.res = response;
}
