// The fingerprint of Hono's request.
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
  const isKept = raw.bodyUsed && ['arrayBuffer', 'blob', 'text'].includes(Object.keys(request.bodyCache)[0]);
  const unread = isKept
    ? new Request(raw.url, { method: raw.method, headers: raw.headers, body: await request.arrayBuffer() })
    : raw;
  return webFingerprint(unread, maxRequestBytes, (lacksBytes) => incomingOf(unread, env, lacksBytes));
}

/**
 * Returns the Node request of the environment, if it has probably supplied the body. An application can dispatch its
 * own request with the same environment, as methodOverride does. Unless that request lacks declared bytes, the state of
 * Node's request says nothing about its body.
 */
function incomingOf(request: Request, env: unknown, lacksBytes: boolean): IncomingMessage | undefined {
  const incoming = (env as { incoming?: IncomingMessage } | undefined)?.incoming;
  return incoming && (lacksBytes || mayStandFor(request, incoming)) ? incoming : undefined;
}

/**
 * Whether the request can have the body of Node's request. One that is forwarded to another route keeps the headers of
 * the body, and one whose headers middleware has changed keeps its method and the end of its path.
 */
function mayStandFor({ method, url, headers }: Request, incoming: IncomingMessage): boolean {
  const isKept = (name: string) => (headers.get(name) ?? undefined) === incoming.headers[name];
  if (isKept('content-type') && isKept('content-length')) return true;
  return method === incoming.method && (incoming.url ?? '').split('?')[0].endsWith(new URL(url).pathname);
}
