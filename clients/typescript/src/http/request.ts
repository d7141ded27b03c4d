// The key and the fingerprint of a Node request.
import type { IncomingMessage } from 'node:http';
import { finished } from 'node:stream';
import { ConfigurationError, InvalidArgumentError, InvalidKeyError, RequestTooLargeError } from '../errors.js';
import { type BodyDigest, bodyDigest, formDigest, partition, requote } from './digest.js';

export interface Fingerprint {
  method: string;
  path: string;
  query: string;
  body: string;
}

interface Observation {
  digest: BodyDigest;
  size: number;
  result?: string | Promise<string>;
}

const observations = new WeakMap<IncomingMessage, Observation>();

/**
 * Returns the key in an Idempotency-Key header, quoted or bare.
 * Throws `InvalidKeyError` if the header is missing, malformed or repeated. The database checks the length.
 */
export function parseKey(header: string | string[] | null | undefined): string {
  if (header == null) throw new InvalidKeyError('the Idempotency-Key header is required');
  const value = String(header).trim();
  const match = /^(?:"((?:[^"\\]|\\["\\])+)"|([^"]+))$/.exec(value);
  if (!match || /[^ -~]|,/.test(value)) {
    throw new InvalidKeyError('send one Idempotency-Key header of printable ASCII characters other than commas');
  }
  return match[2] ?? match[1].replace(/\\(.)/g, '$1');
}

/** Hashes the body of a request with an Idempotency-Key while any body parser reads it. Call it before the parser. */
export function observeBody(request: IncomingMessage): void {
  if (request.headers['idempotency-key'] !== undefined) observe(request);
}

function observe(request: IncomingMessage): Observation | undefined {
  if (observations.has(request) || request.readableDidRead) return observations.get(request);
  const { 'content-type': type, 'content-encoding': encoding = 'identity' } = request.headers;
  const observation: Observation = { digest: bodyDigest(encoding === 'identity' ? type : undefined), size: 0 };
  observations.set(request, observation);
  // A 'data' listener would start the stream before the parser is ready.
  const emit = request.emit.bind(request);
  request.emit = (event: string, ...args: unknown[]) => {
    if (event === 'data' && !observation.result) {
      const data = args[0] as Buffer | string;
      const chunk = typeof data === 'string' ? Buffer.from(data, request.readableEncoding ?? undefined) : data;
      observation.size += chunk.length;
      observation.digest.update(chunk);
    }
    return emit(event, ...args);
  };
  return observation;
}

/**
 * Returns the request's fingerprint. A body that no parser has read is buffered and remains readable.
 * Throws `RequestTooLargeError`, or `ConfigurationError` if a parser has read the body unobserved.
 */
export async function fingerprint(
  request: IncomingMessage & { originalUrl?: string },
  maxRequestBytes = 16 * 1024 * 1024,
): Promise<Fingerprint> {
  const observation = observe(request);
  if (!observation) throw new ConfigurationError('the request body was already read; add captureBody before the parser');
  const declared = Number(request.headers['content-length']);
  const tooLarge = () => declared > maxRequestBytes || observation.size > maxRequestBytes;
  const isRead = () => observation.size === declared || (request.complete && !request.readableLength) || tooLarge();
  if (!observation.result && !request.readableEnded && !isRead()) await readAhead(request, isRead);
  if (tooLarge()) {
    request.resume();
    throw new RequestTooLargeError(`the request body exceeds ${maxRequestBytes} bytes`);
  }
  observation.result ??= observation.digest.finish();
  const [path, query] = partition(request.originalUrl ?? request.url ?? '', '?');
  return { method: request.method ?? '', path: requote(path), query: formDigest(query), body: await observation.result };
}

/** Reads the rest of the body. Unless a parser is consuming it, puts it back before the stream can end. */
function readAhead(request: IncomingMessage, isRead: () => boolean): Promise<void> {
  const putBack = !request.listenerCount('data');
  const chunks: (Buffer | string)[] = [];
  return new Promise((resolve, reject) => {
    const done = (error?: Error | null) => {
      request.off('readable', read);
      stopWatching();
      if (error) reject(new InvalidArgumentError('the request body is incomplete', { cause: error }));
      else setImmediate(resolve); // The stream leaves 'readable' mode asynchronously.
    };
    const read = () => {
      while (request.readableLength) chunks.push(request.read() as Buffer | string);
      if (!isRead()) return void request.read(0);
      if (putBack) for (const chunk of chunks.reverse()) request.unshift(chunk, request.readableEncoding ?? undefined);
      done();
    };
    const stopWatching = finished(request, done);
    request.on('readable', read);
  });
}
