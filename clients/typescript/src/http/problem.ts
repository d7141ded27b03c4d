// The package's own error responses.
import { STATUS_CODES } from 'node:http';
import { OutcomeUnknownError, RequestMismatchError } from '../database/errors.js';
import { classify, differingPaths, sqlstate } from '../database/server-errors.js';
import type { HeaderList, HttpResponse } from './response.js';
import { isServerError } from './status.js';

/** Adds the parts of the fingerprint that differ, as the server's DETAIL lists them. */
function describeMismatch(error: RequestMismatchError): string {
  const { message } = error;
  const paths = differingPaths(error);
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
  if (isServerError(status) || (status === 400 && sqlstate(known.cause))) log(known);
  const message = known instanceof RequestMismatchError ? describeMismatch(known) : known.message;
  const advice = status === 503 ? '; retry with the same key' : ''; // Any other failure can recur on every retry.
  const detail = isServerError(status) ? `the server could not complete the request${advice}` : message;
  // An unknown outcome lasts until the attempt is reconciled.
  const isTemporary = status === 503 || (status === 409 && !(known instanceof OutcomeUnknownError));
  return toResponse(status, known.reason, detail, isTemporary ? [['retry-after', '1']] : []);
}

/** Returns the response for an unknown outcome that nobody will reconcile. */
export function finalUnknown(): HttpResponse {
  const detail = 'the outcome of the request with this idempotency key is unknown; it may have taken effect';
  return toResponse(500, new OutcomeUnknownError().reason, detail, [
    ['idempotent-replayed', 'true'],
    ['stripe-should-retry', 'false'],
  ]);
}

function toResponse(status: number, reason: string, detail: string, headers: HeaderList): HttpResponse {
  // Stripe's SDKs recognize a failure by the "error" member.
  const summary = { type: isServerError(status) ? 'api_error' : 'idempotency_error', code: reason, message: detail };
  const body = JSON.stringify({ title: STATUS_CODES[status], status, detail, error: summary });
  return { status, headers: [['content-type', 'application/problem+json'], ...headers], body: Buffer.from(body) };
}
