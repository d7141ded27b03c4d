// Error responses, in the same problem+json format as the adapter's.
import { STATUS_CODES } from 'node:http';
import type { ErrorRequestHandler, RequestHandler } from 'express';

/** Anyone can send this much, because the body is read before authentication. */
export const MAX_BODY_BYTES = 1024 * 1024;

/** An error whose status and message the client may see. */
export class Problem extends Error {
  constructor(
    readonly status: number,
    readonly code: string,
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}

/** A parser discards the rest of a body that is too large. Without this, `captureBody` would keep up to 16 MiB of it. */
export const hideDiscardedBody: RequestHandler = (req, _res, next) => {
  const emit = req.emit.bind(req);
  const isDiscarded = () => req.readableFlowing && !req.listenerCount('data');
  req.emit = (event: string, ...args: unknown[]) => (event === 'data' && isDiscarded() ? false : emit(event, ...args));
  next();
};

/** Place it directly after the body parsers, whose errors are the client's. */
export const rejectBody: ErrorRequestHandler = (error, _req, _res, next) => {
  if (error.status === 413) next(new Problem(413, 'request_too_large', `the body exceeds ${MAX_BODY_BYTES} bytes`));
  else next(error.status < 500 ? new Problem(error.status, 'invalid_request', error.message) : error);
};

/** Any other error gets 500. Express would respond with its `status`, which may be a provider's 401 or 429. */
// eslint-disable-next-line @typescript-eslint/no-unused-vars -- Express recognizes an error handler by four parameters.
export const sendProblem: ErrorRequestHandler = (error, req, res, _next) => {
  // Express throws a URIError for a malformed path.
  if (error instanceof URIError) error = new Problem(400, 'invalid_request', error.message);
  const { status, code, message } =
    error instanceof Problem ? error : new Problem(500, 'server_error', 'the request failed; retry with the same key');
  if (status >= 500) console.error(error);
  // Sends the output that was charged, but not the response's end, so that the client notices the failure.
  if (res.headersSent) return req.socket.destroySoon();
  const summary = { type: status >= 500 ? 'api_error' : 'invalid_request_error', code, message };
  res.status(status).type('application/problem+json');
  res.json({ title: STATUS_CODES[status], status, detail: message, error: summary });
};
