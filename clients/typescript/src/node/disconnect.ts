// Keeps a body that has arrived readable after its client has left.
import type { IncomingMessage } from 'node:http';

/**
 * Node destroys the request when the socket closes, which discards an unread body, and a parser that starts later then
 * waits indefinitely. This postpones that until the body has been read, or the returned function is called.
 */
export function keepBody(request: IncomingMessage): () => void {
  if (request.readableEnded) return () => {};
  const { destroy } = request;
  let isKeeping = true;
  let postponed: Error | undefined;
  request.destroy = (error?: NodeJS.ErrnoException) => {
    const isDisconnect = error?.code === 'ECONNRESET' && request.socket?.destroyed && !postponed;
    // Without a body, an application can use `close` to learn of the disconnect.
    const mayBeRead = request.complete && (request.readableLength > 0 || !request.listenerCount('close'));
    if (!isKeeping || !isDisconnect || !mayBeRead) return destroy.call(request, error);
    postponed = error;
    return request;
  };
  return () => {
    isKeeping = false;
    if (postponed) request.destroy(postponed);
  };
}
