// Waits for the body of a request without a key, so that a slow upload does not hold a connection.
import type { IncomingMessage } from 'node:http';
import { incompleteError } from '../../http/fingerprint/request.js';
import { inNextTurn } from '../../support/timers.js';
import { hasArrived } from '../request.js';

/** The most that a stream's buffer can be asked to hold. */
const MAX_BUFFER = 2 ** 30 - 1;

/** Lets up to `maxBytes` arrive in the stream's own buffer, and consumes nothing. */
export async function receiveNodeBody(request: IncomingMessage, maxBytes: number): Promise<void> {
  const { 'content-length': length, 'transfer-encoding': coding } = request.headers;
  const isStreamed = coding !== undefined || (request.httpVersionMajor === 2 && length === undefined);
  // The client left before the route was reached. A multipart parser would wait for the discarded body indefinitely.
  const isDiscarded = request.readableAborted && !request.readableDidRead;
  if (isDiscarded && /^multipart\//i.test(request.headers['content-type'] ?? '')) throw incompleteError();
  const limit = Math.min(isStreamed ? maxBytes : Number(length ?? 0), MAX_BUFFER);
  const isReceived = () => request.complete !== false || hasArrived(request) || request.readableLength >= limit;
  if (limit > maxBytes || isReceived() || request.readableFlowing !== null) return;
  await new Promise<void>((resolve, reject) => {
    const check = () => {
      // Asking for more than the buffer holds returns nothing, and raises its limit.
      if (!isReceived() && !request.destroyed) return void request.read(limit + 1);
      request.off('readable', check).off('close', check);
      if (isReceived())
        inNextTurn(resolve); // The stream leaves 'readable' mode asynchronously.
      else reject(incompleteError());
    };
    check();
    request.on('readable', check).on('close', check);
  });
}
