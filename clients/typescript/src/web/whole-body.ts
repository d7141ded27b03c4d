// Decides whether the body of a Fetch API request has arrived whole, with the help of Node's own request.
import type { IncomingMessage } from 'node:http';
import { isCut } from '../http/fingerprint/cut.js';
import { alreadyReadError, incompleteError } from '../http/fingerprint/request.js';

/**
 * Returns the Node request that has supplied the body, if the framework knows it. `lacksBytes` says that the body
 * is shorter than its Content-Length.
 */
export type FindIncoming = (lacksBytes: boolean) => IncomingMessage | undefined;

/**
 * Throws if a body that has ended normally lacks bytes. A server can present it that way after a disconnect, or after
 * other code has read Node's own request. A short body alone proves nothing, because middleware may have rewritten it.
 */
export function requireWholeBody(request: Request, size: number, declared: number, findIncoming?: FindIncoming): void {
  const source = sourceOf(request);
  const incoming = findIncoming?.(size < declared) ?? source;
  const isShort = size < declared || (!size && request.headers.has('transfer-encoding'));
  if (incoming ? isCut(incoming) : isShort && request.signal.aborted) throw incompleteError();
  // The server prefers a platform's `rawBody`, which is decompressed.
  if (source && Buffer.isBuffer(source.rawBody)) return;
  const hasLostAll = !size && (declared > 0 || incoming?.readableDidRead);
  if (hasLostAll || (source && size < declared)) {
    throw alreadyReadError(
      "let earlier code read request.clone() instead of Node's own request, such as c.env.incoming",
    );
  }
}

/**
 * Returns the Node request from which an unmodified request of @hono/node-server reads. It is kept under a symbol.
 * That server runs any Fetch API handler, so the Fetch API adapter and `fingerprint()` need this too.
 */
function sourceOf(request: Request): (IncomingMessage & { rawBody?: unknown }) | undefined {
  return Object.getOwnPropertySymbols(request)
    .map((symbol) => Reflect.get(request, symbol) as IncomingMessage | undefined)
    .find((member) => member?.httpVersionMajor);
}
