// Recognizes a request whose body seems to have ended, but has lost bytes because its client has left.
import type { IncomingMessage } from 'node:http';

/**
 * Call it after reading the body, unless that had its declared length. With HTTP/2, the body of a canceled request ends
 * normally, so one without a length cannot be distinguished from a part, and counts as cut.
 */
export function isCut(request: IncomingMessage & { stream?: { endAfterHeaders?: boolean } }): boolean {
  if (request.httpVersionMajor === 2) return request.aborted && !request.stream?.endAfterHeaders;
  return request.readableAborted && (!request.complete || request.readableLength > 0);
}
