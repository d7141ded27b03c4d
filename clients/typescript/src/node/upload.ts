// A request body that the handler has not read yet: waiting for it, and keeping it after its client has left.
import type { IncomingMessage } from 'node:http';
import { incompleteError } from '../http/fingerprint/request.js';
import { inNextTurn } from '../support/timers.js';
import { ignore } from '../support/warnings.js';
import { hasArrived } from './request.js';
import { wrap } from './response.js';

/**
 * Node destroys the request when the socket closes, which discards an unread body, and a parser that starts later then
 * waits indefinitely. This postpones that until the body has been read, or the returned function is called.
 */
export function keepBody(request: IncomingMessage): () => void {
  if (request.readableEnded) return ignore;
  let isKeeping = true;
  let postponed: Error | undefined;
  wrap(request, 'destroy', (args, destroy) => {
    const error = args[0] as NodeJS.ErrnoException | undefined;
    const isDisconnect = error?.code === 'ECONNRESET' && request.socket?.destroyed && !postponed;
    // Without a body, an application can use `close` to learn of the disconnect.
    const mayBeRead = request.complete && (request.readableLength > 0 || !request.listenerCount('close'));
    if (!isKeeping || !isDisconnect || !mayBeRead) return destroy(error);
    postponed = error;
    return request;
  });
  return () => {
    isKeeping = false;
    if (postponed) request.destroy(postponed);
  };
}

/** The most that a stream's buffer can be asked to hold. */
const MAX_BUFFER = 2 ** 30 - 1;

/** Lets up to `maxBytes` arrive in the stream's own buffer, so that a slow upload does not hold a connection. */
export async function receiveNodeBody(request: IncomingMessage, maxBytes: number): Promise<void> {
  const { 'content-length': length, 'transfer-encoding': coding } = request.headers;
  const isStreamed = coding !== undefined || (request.httpVersionMajor === 2 && length === undefined);
  // The client left before the route was reached. A multipart parser would wait for the discarded body indefinitely.
  const isDiscarded = request.readableAborted && !request.readableDidRead;
  if (isDiscarded && /^multipart\//i.test(request.headers['content-type'] ?? '')) throw incompleteError();
  const limit = Math.min(isStreamed ? maxBytes : Number(length ?? 0), MAX_BUFFER);
  const isReceived = () => request.complete !== false || hasArrived(request) || request.readableLength >= limit;
  // `readableFlowing` is null until other code starts to consume the stream, or pauses it.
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
