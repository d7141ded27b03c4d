// The key and the fingerprint of a Node request.
import type { IncomingMessage } from 'node:http';
import { finished } from 'node:stream';
import { type BodyDigest, bodyDigest } from '../http/fingerprint/body.js';
import { Bytes } from '../http/bytes.js';
import { queryDigest, requote } from '../http/fingerprint/form.js';
import { ConfigurationError, InvalidArgumentError, RequestTooLargeError } from '../database/errors.js';
import { partition } from '../http/text.js';
import { inNextTurn } from '../support/timers.js';
import { mayHaveKey } from '../http/key.js';

/** Identifies a request. `path` is normalized, and `query` and `body` are digests of the form `KIND:HASH`. */
export interface Fingerprint {
  method: string;
  path: string;
  query: string;
  body: string;
}

interface Observation {
  digest: BodyDigest;
  size: number;
  result?: Promise<string>;
}

export const MAX_REQUEST_BYTES = 16 * 1024 * 1024;

const OBSERVATION = Symbol('observation');

type Observed = IncomingMessage & { [OBSERVATION]?: Observation };

export const tooLargeError = (maxRequestBytes: number): Error =>
  new RequestTooLargeError(`the request body exceeds ${maxRequestBytes} bytes`);

/** `target` is the path and the query as they were sent. */
export async function toFingerprint(method: string, target: string, body: string): Promise<Fingerprint> {
  const [path, query] = partition(target, '?');
  return { method, path: requote(path), query: await queryDigest(query), body };
}

/** Hashes the body of a request that may have a key while any body parser reads it. Call it before the parser. */
export function observeBody(request: IncomingMessage): void {
  if (mayHaveKey(request)) observe(request);
}

function observe(request: Observed): Observation | undefined {
  if (request[OBSERVATION] || request.readableDidRead) return request[OBSERVATION];
  const { 'content-type': type, 'content-encoding': encoding } = request.headers;
  const observation: Observation = { digest: bodyDigest(type, encoding), size: 0 };
  request[OBSERVATION] = observation;
  // A 'data' listener would start the stream before the parser is ready.
  const emit = request.emit.bind(request);
  request.emit = (event: string, ...args: unknown[]) => {
    if (event === 'data' && !observation.result) {
      const chunk = toBuffer(request, args[0] as Buffer | string);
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
  maxRequestBytes = MAX_REQUEST_BYTES,
): Promise<Fingerprint> {
  const observation = observe(request);
  if (!observation)
    throw new ConfigurationError('the request body was already read; add captureBody before the parser');
  const declared = Number(request.headers['content-length']);
  const tooLarge = () => declared > maxRequestBytes || observation.size > maxRequestBytes;
  const isRead = () => observation.size === declared || (hasArrived(request) && !request.readableLength) || tooLarge();
  if (!observation.result && !request.readableEnded && !isRead()) await readAhead(request, isRead);
  if (tooLarge()) {
    request.resume();
    throw tooLargeError(maxRequestBytes);
  }
  observation.result ??= observation.digest.finish();
  return toFingerprint(request.method ?? '', request.originalUrl ?? request.url ?? '', await observation.result);
}

/** With HTTP/2, `complete` stays false until the body has been consumed. */
export const hasArrived = (request: IncomingMessage & { stream?: { readableEnded?: boolean } }): boolean =>
  request.complete || (request.httpVersionMajor === 2 && request.stream?.readableEnded === true);

const toBuffer = (request: IncomingMessage, data: Buffer | string): Buffer =>
  typeof data === 'string' ? Buffer.from(data, request.readableEncoding ?? undefined) : data;

/** Reads the rest of the body. Unless a parser is consuming it, puts it back before the stream can end. */
function readAhead(request: IncomingMessage, isRead: () => boolean): Promise<void> {
  const putBack = !request.listenerCount('data');
  const body = new Bytes();
  return new Promise((resolve, reject) => {
    const done = (error?: Error | null) => {
      request.off('readable', read);
      stopWatching();
      if (error) reject(new InvalidArgumentError('the request body is incomplete', { cause: error }));
      else inNextTurn(resolve); // The stream leaves 'readable' mode asynchronously.
    };
    const read = () => {
      while (request.readableLength) body.append(toBuffer(request, request.read() as Buffer | string));
      if (!isRead()) return void request.read(0);
      const encoding = request.readableEncoding ?? undefined;
      if (putBack && body.length) request.unshift(encoding ? body.view().toString(encoding) : body.view(), encoding);
      done();
    };
    const stopWatching = finished(request, done);
    request.on('readable', read);
  });
}
