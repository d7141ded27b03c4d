// Conversions from and to the Fetch API's Request and Response.
import { bodyDigest } from '../http/fingerprint/body.js';
import { ConfigurationError, InvalidArgumentError } from '../database/errors.js';
import { type Fingerprint, MAX_REQUEST_BYTES, toFingerprint, tooLargeError } from '../node/request.js';
import { type HttpResponse, isStreamHeader } from '../http/stored.js';

const clones = new WeakMap<Request, Request[]>();

/** Returns a copy of the body. With undici 6.20, which Node.js bundles, collecting a clone cancels the original's body. */
export function cloneBody(request: Request): ReadableStream<Uint8Array> | null {
  const clone = request.clone();
  clones.set(request, [...(clones.get(request) ?? []), clone]);
  return clone.body;
}

/** Reads a clone of the request, so that the handler can still read the body. */
export async function webFingerprint(request: Request, maxRequestBytes = MAX_REQUEST_BYTES): Promise<Fingerprint> {
  if (request.bodyUsed) {
    throw new ConfigurationError(
      'the request body was already read; let earlier code, such as a signature check, read request.clone() instead',
    );
  }
  const header = (name: string) => request.headers.get(name) ?? undefined;
  if (Number(header('content-length')) > maxRequestBytes) throw tooLargeError(maxRequestBytes);
  const digest = bodyDigest(header('content-type'), header('content-encoding'));
  const isWhole = await read(cloneBody(request), maxRequestBytes, (chunk) => digest.update(chunk)).catch((cause) => {
    throw new InvalidArgumentError('the request body is incomplete', { cause });
  });
  if (!isWhole) throw tooLargeError(maxRequestBytes);
  const { pathname, search } = new URL(request.url);
  return toFingerprint(request.method, pathname + search, await digest.finish());
}

/** The parts of Hono's request that hold its body. */
interface CachingRequest {
  raw: Request;
  bodyCache: object;
  arrayBuffer(): Promise<ArrayBuffer>;
}

/** Also accepts a body that earlier middleware has read through Hono, unless Hono has kept only its parsed form. */
export async function honoFingerprint(request: CachingRequest, maxRequestBytes?: number): Promise<Fingerprint> {
  const { raw } = request;
  const isKept = raw.bodyUsed && ['arrayBuffer', 'blob', 'text'].includes(Object.keys(request.bodyCache)[0]);
  if (!isKept) return webFingerprint(raw, maxRequestBytes);
  const copy = new Request(raw.url, { method: raw.method, headers: raw.headers, body: await request.arrayBuffer() });
  return webFingerprint(copy, maxRequestBytes);
}

/** Adds the `outerHeaders` that the response does not override. */
export function toResponse({ status, statusMessage, headers, body }: HttpResponse, outerHeaders?: Headers): Response {
  const all = new Headers(outerHeaders);
  for (const [name] of headers) all.delete(name);
  for (const [name, value] of headers) if (!isStreamHeader(name)) all.append(name, value);
  return new Response(body.length ? (body as Uint8Array<ArrayBuffer>) : null, {
    status,
    statusText: statusMessage,
    headers: all,
  });
}

/** Returns false if the stream exceeds the limit. Cancels the stream then, or when `aborted` rejects. */
export async function read(
  stream: ReadableStream<Uint8Array> | null,
  maxBytes: number,
  onChunk: (chunk: Buffer) => void,
  aborted?: Promise<unknown>,
): Promise<boolean> {
  if (!stream) return true;
  const reader = stream.getReader();
  // The cancellation of a clone does not resolve until the original is canceled too.
  const cancel = () => void reader.cancel().catch(() => {});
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
