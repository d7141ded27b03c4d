// Keeps a body that has arrived readable after its client has left.
import type { IncomingMessage } from 'node:http';
import { ignore } from '../support/warnings.js';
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
