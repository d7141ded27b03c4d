// The rules that both modes share: which requests have a key, and what is stored.
import type { Row } from '../database/driver.js';
import { GoneError, InvalidKeyError } from '../database/errors.js';
import { Key, Result, unfinishedError } from '../database/statements.js';
import type { Log } from '../support/warnings.js';
import { acceptable } from './encoding.js';
import { KEY_HEADER, parseKey, SAFE_METHODS } from './key.js';
import { DEFAULT_OPERATION, type RouteOptions, scopeName } from './options.js';
import type { Report } from './events.js';
import { type HttpResponse, problem, toReplay, toStored } from './stored.js';

export { SAFE_METHODS };
export const MAX_RESPONSE_BYTES = 8 * 1024 * 1024;

export interface Incoming<Request> {
  readonly request: Request;
  readonly method: string;
  /** `name` is in lower case. */
  header(name: string): string | undefined;
}

const headerOf = <Request>({ keyHeader = KEY_HEADER }: RouteOptions<Request>, incoming: Incoming<Request>) =>
  incoming.header(keyHeader.toLowerCase());

/** Returns false if it is known, without calling `keyFrom`, that the request runs without a key. */
export function mayNeedKey<Request>(options: RouteOptions<Request>, incoming: Incoming<Request>): boolean {
  if (SAFE_METHODS.has(incoming.method)) return false;
  return Boolean(options.required || options.keyFrom) || headerOf(options, incoming) !== undefined;
}

/**
 * Returns the request's scope and key, and tells `report`. Without a key, `scope` is called only with `needsScope`.
 * Throws `InvalidKeyError`, but only after `scope`, because `UNPROTECTED` also ignores an invalid key.
 */
export async function identify<Request>(
  options: RouteOptions<Request>,
  incoming: Incoming<Request>,
  report: Report,
  needsScope = false,
): Promise<{ scope?: string; key?: Key }> {
  const { keyFrom, required, schema, operation = DEFAULT_OPERATION } = options;
  const mayNeed = mayNeedKey(options, incoming);
  const sent = !mayNeed ? undefined : keyFrom ? await options.keyFrom!(incoming.request) : headerOf(options, incoming);
  const needsKey = sent != null || (mayNeed && required);
  if (!needsKey && !needsScope) return {};
  report.expect(sent != null);
  const scope = scopeName(await options.scope(incoming.request), options);
  if (scope === undefined) report.expect(false);
  if (scope === undefined || !needsKey) return { scope };
  report.scope = scope;
  report.key = keyFrom ? checkKey(sent) : parseKey(sent, options.keyHeader);
  return { scope, key: new Key(schema, scope, operation, report.key) };
}

function checkKey(key: unknown): string {
  if (key == null) throw new InvalidKeyError('an idempotency key is required');
  // A lone surrogate would be sent as U+FFFD, so that different keys would match.
  if (typeof key === 'string' && key && !/[\0\p{Surrogate}]/u.test(key)) return key;
  throw new InvalidKeyError('the idempotency key must be a string of valid characters, not empty and without NUL');
}

/** Whether the status is 5xx, or `isFailure` counts the response as such. */
export async function hasFailed<Request>(
  options: RouteOptions<Request>,
  response: HttpResponse,
  log: Log,
): Promise<boolean> {
  const { isFailure, maxResponseBytes = MAX_RESPONSE_BYTES } = options;
  if (response.status >= 500 || !isFailure) return response.status >= 500;
  try {
    return Boolean(await isFailure(await acceptable(response, '', maxResponseBytes)));
  } catch (error) {
    log(error);
    return true;
  }
}

/** The response that is stored in place of one that must not or cannot be stored. */
export function notStored(status: number): HttpResponse {
  return problem(new GoneError(`the request ended with status ${status}, and its response was not stored`))!;
}

export function toResult({ storeBody = true }: { storeBody?: boolean }, response: HttpResponse): Result<unknown> {
  const kept = storeBody ? response : notStored(response.status);
  return new Result(toStored(kept), { httpStatus: kept.status });
}

/** Returns the response for the row of a key that this request has not acquired. Throws if the key has none. */
export async function replay<Request>(
  { maxResponseBytes = MAX_RESPONSE_BYTES }: RouteOptions<Request>,
  incoming: Incoming<Request>,
  row: Row,
  report: Report,
): Promise<HttpResponse> {
  if (row.state !== 'completed' && row.state !== 'refused') throw unfinishedError(row);
  const json = row.response as string | null;
  const response = toReplay(Number(row.status), JSON.parse(json ?? 'null'), json);
  const accepted = await acceptable(response, incoming.header('accept-encoding'), maxResponseBytes);
  report.sendReplay(accepted);
  return accepted;
}
