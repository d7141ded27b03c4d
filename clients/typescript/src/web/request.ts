// The body and the fingerprint of a Fetch API request.
import type { IncomingMessage } from 'node:http';
import { bodyDigest } from '../http/fingerprint/body.js';
import { isCut } from '../http/fingerprint/cut.js';
import {
  alreadyReadError,
  type Fingerprint,
  incompleteError,
  toFingerprint,
  tooLargeError,
} from '../http/fingerprint/request.js';
import { MAX_REQUEST_BYTES } from '../http/options.js';
import { ignore } from '../support/warnings.js';

const clones = new WeakMap<Request, Request[]>();

/** Returns a copy of the body. With undici 6.20, which Node.js bundles, collecting a clone cancels the original's body. */
export function cloneBody(request: Request): ReadableStream<Uint8Array> | null {
  const clone = request.clone();
  clones.set(request, [...(clones.get(request) ?? []), clone]);
  return clone.body;
}

/** Reads a clone of the request, so that the handler can still read the body. `incoming` is Node's own request. */
export async function webFingerprint(
  request: Request,
  maxRequestBytes = MAX_REQUEST_BYTES,
  incoming?: IncomingMessage,
): Promise<Fingerprint> {
  if (request.bodyUsed)
    throw alreadyReadError('let earlier code, such as a signature check, read request.clone() instead');
  const header = (name: string) => request.headers.get(name) ?? undefined;
  const declared = Number(header('content-length'));
  if (declared > maxRequestBytes) throw tooLargeError(maxRequestBytes);
  const digest = bodyDigest(header('content-type'), header('content-encoding'));
  const body = cloneBody(request);
  let size = 0;
  const update = (chunk: Buffer) => {
    size += chunk.length;
    digest.update(chunk);
  };
  const fits = await read(body, maxRequestBytes, update).catch((cause) => {
    throw incompleteError(cause);
  });
  if (!fits) throw tooLargeError(maxRequestBytes);
  if (body && size !== declared) requireWholeBody(request, size, declared, incoming);
  const { pathname, search } = new URL(request.url);
  return toFingerprint(request.method, pathname + search, await digest.finish());
}

/**
 * Throws if a body that has ended normally lacks bytes. A server can present it that way after a disconnect, or after
 * other code has read Node's own request. A short body alone proves nothing, because middleware may have rewritten it.
 */
function requireWholeBody(request: Request, size: number, declared: number, incoming?: IncomingMessage): void {
  const source = sourceOf(request);
  // An application can dispatch its own request with the same environment, as Hono's methodOverride does. Unless that
  // request lacks declared bytes, the state of Node's request says nothing about its body.
  if (incoming && !(size < declared) && !mayStandFor(request, incoming)) incoming = undefined;
  incoming ??= source;
  const isShort = size < declared || (!size && request.headers.has('transfer-encoding'));
  if (incoming ? isCut(incoming) : isShort && request.signal.aborted) throw incompleteError();
  // Hono's server prefers a platform's `rawBody`, which is decompressed.
  if (source && Buffer.isBuffer(source.rawBody)) return;
  const hasLostAll = !size && (declared > 0 || incoming?.readableDidRead);
  if (hasLostAll || (source && size < declared)) {
    throw alreadyReadError(
      "let earlier code read request.clone() instead of Node's own request, such as c.env.incoming",
    );
  }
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

/** Returns the Node request from which an unmodified request of Hono's server reads. It is kept under a symbol. */
function sourceOf(request: Request): (IncomingMessage & { rawBody?: unknown }) | undefined {
  return Object.getOwnPropertySymbols(request)
    .map((symbol) => Reflect.get(request, symbol) as IncomingMessage | undefined)
    .find((member) => member?.httpVersionMajor);
}

/**
 * Passes each chunk to `onChunk`. Returns false if the stream exceeds the limit. Cancels the stream then, or when
 * `aborted` rejects.
 */
export async function read(
  stream: ReadableStream<Uint8Array> | null,
  maxBytes: number,
  onChunk: (chunk: Buffer) => void,
  aborted?: Promise<unknown>,
): Promise<boolean> {
  if (!stream) return true;
  const reader = stream.getReader();
  // The cancellation of a clone does not resolve until the original is canceled too.
  const cancel = () => void reader.cancel().catch(ignore);
  aborted?.catch(cancel);
  for (let size = 0; ;) {
    const { done, value } = await reader.read();
    if (done) return true;
    const chunk = ArrayBuffer.isView(value)
      ? Buffer.from(value.buffer, value.byteOffset, value.byteLength)
      : Buffer.from(value);
    if ((size += chunk.length) > maxBytes) {
      cancel();
      return false;
    }
    onChunk(chunk);
  }
}
