// The stored response format, and error responses.
import { STATUS_CODES } from 'node:http';
import { classify, sqlstate } from '../database/server-errors.js';
import { ConfigurationError, OutcomeUnknownError, RequestMismatchError } from '../database/errors.js';
import { partition } from './text.js';

/** A complete HTTP response. Header names are in lower case. */
export interface HttpResponse {
  status: number;
  /** Not stored. */
  statusMessage?: string;
  headers: [name: string, value: string][];
  body: Buffer;
}

export const HEADER_NAME = /^[\w!#$%&'*+.^`|~-]+$/;

const NOT_STORED = new Set([
  'authorization',
  'connection',
  'content-length',
  'cookie',
  'date',
  'idempotent-replayed',
  'keep-alive',
  'proxy-authenticate',
  'proxy-authorization',
  'proxy-connection',
  'set-cookie',
  'set-cookie2',
  'te',
  'trailer',
  'transfer-encoding',
  'upgrade',
  'x-middleware-set-cookie',
]);

/** Next.js can copy any request header to the response under this prefix, including an API key. */
const isStorable = ([name]: [string, string]) => !NOT_STORED.has(name) && !name.startsWith('x-middleware-request-');

/** Returns the stored form. The status is stored separately. */
export function toStored({ headers, body }: HttpResponse): unknown {
  const hopByHop = headers.flatMap(([name, value]) =>
    name === 'connection' ? value.toLowerCase().split(/[\s,]+/) : [],
  );
  const kept = headers.filter(isStorable).filter(([name]) => !hopByHop.includes(name));
  return { version: 1, headers: kept.map((header) => header.join(': ')), body: body.toString('base64') };
}

function toHeader(line: string): [string, string] {
  const [name, value] = partition(line, ': ');
  return [name.toLowerCase(), value];
}

/** Whether Node and the Fetch API can send the line as a header. */
function isHeader(line: unknown): line is string {
  if (typeof line !== 'string' || !line.includes(': ')) return false;
  const [name, value] = partition(line, ': ');
  return HEADER_NAME.test(name) && !/[^\t -~\x80-\xff]/.test(value);
}

/** Restores a response from the stored form, or returns undefined if the value does not have that form. */
export function fromStored(status: number, stored: unknown): HttpResponse | undefined {
  const { version, headers, body } = (stored ?? {}) as Record<string, unknown>;
  // PostgreSQL's encode() breaks base64 into lines.
  const isBase64 = typeof body === 'string' && !/[^A-Za-z0-9+/=\r\n]/.test(body);
  if (version !== 1 || !Array.isArray(headers) || !headers.every(isHeader) || !isBase64) return undefined;
  return { status, headers: headers.map(toHeader), body: Buffer.from(body, 'base64') };
}

/** Recognizes what a contract leaves of the stored form if it does not keep the response whole. */
function isDamaged(stored: unknown): boolean {
  const names = typeof stored === 'object' && stored ? Object.keys(stored) : [];
  const known = names.filter((name) => name === 'version' || name === 'headers' || name === 'body');
  return known.length >= 2 || (names.length === 1 && names[0] === 'sha256');
}

/**
 * Restores a stored response. A value without the stored form, such as an operator's, is sent as its `json` text.
 * Throws `ConfigurationError` unless the response was kept whole.
 */
export function toReplay(status: number, stored: unknown, json?: string | null): HttpResponse {
  let response = fromStored(status, stored);
  if (!response && json != null && !isDamaged(stored)) {
    response = { status, headers: [['content-type', 'application/json']], body: Buffer.from(json) };
  }
  if (!response) {
    throw new ConfigurationError(
      "the stored response cannot be replayed; the operation must have keep_response = 'whole'",
    );
  }
  const body = hasBody(status) ? response.body : Buffer.alloc(0);
  // Earlier releases stored some credentials, and an imported record can have any header.
  return { status, headers: [...response.headers.filter(isStorable), ['idempotent-replayed', 'true']], body };
}

/** A complete body is sent with its length, which these headers of a stream would contradict. */
export const isStreamHeader = (name: string): boolean => name === 'transfer-encoding' || name === 'trailer';

export const hasBody = (status: number): boolean => status !== 204 && status !== 205 && status !== 304;

/** Adds the parts of the fingerprint that differ, as the server's DETAIL lists them. */
function describeMismatch({ message, cause }: Error): string {
  const paths = /Differing paths: (.*)\.$/.exec((cause as { detail?: string })?.detail ?? '')?.[1].split(', ') ?? [];
  const parts = ['method', 'path', 'query', 'body'].filter((part) => paths.includes(`/${part}`));
  const last = parts.pop();
  if (!last) return message;
  return `${message}: the ${parts.length ? `${parts.join(', ')} and ${last} differ` : `${last} differs`}`;
}

/**
 * Returns the problem+json response for an error, or undefined if the framework should handle it.
 * Logs the errors whose cause the response hides: those with status 5xx, and values that the database rejected.
 */
export function problem(error: unknown, log: (error: unknown) => void = console.error): HttpResponse | undefined {
  const known = classify(error);
  if (!known) return undefined;
  const status = known.httpStatus;
  if (status >= 500 || (status === 400 && sqlstate(known.cause))) log(known);
  const message = known instanceof RequestMismatchError ? describeMismatch(known) : known.message;
  const detail = status >= 500 ? 'the server could not complete the request; retry with the same key' : message;
  // Stripe's SDKs recognize a failure by the "error" member.
  const summary = { type: status >= 500 ? 'api_error' : 'idempotency_error', code: known.reason, message: detail };
  const headers: HttpResponse['headers'] = [['content-type', 'application/problem+json']];
  // An unknown outcome lasts until an operator resolves it.
  if (status === 503 || (status === 409 && !(known instanceof OutcomeUnknownError))) headers.push(['retry-after', '1']);
  const body = JSON.stringify({ title: STATUS_CODES[status], status, detail, error: summary });
  return { status, headers, body: Buffer.from(body) };
}
