// Finds out whether the application can learn of a disconnect from the request or its socket, where it is not hidden.
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Duplex } from 'node:stream';
import { observeReads } from '../../support/reads.js';

const SOCKET_EVENTS = ['end', 'error', 'close'];
const REQUEST_EVENTS = ['aborted', 'error', 'close'];
const STATES = ['destroyed', 'closed', 'errored', 'readable', 'readableAborted'];
const SOCKET_STATES = [...STATES, 'writable', 'writableEnded', 'readableEnded', 'readyState'];

/** `isHandler` is false if only earlier middleware is known to listen, or if nothing is known. */
export type OnExposed = (isHandler: boolean) => void;

/** The listeners that an event of the socket reaches. A request that has been read to its end emits nothing more. */
function listenersFor(request: IncomingMessage | undefined, events: string[]): unknown[] {
  const listeners: unknown[] = [];
  const socket = request?.socket;
  for (const event of events) listeners.push(...(socket?.listeners?.(event) ?? []));
  if (!events.includes('close') || request?.destroyed) return listeners;
  for (const event of REQUEST_EVENTS) listeners.push(...(request?.listeners?.(event) ?? []));
  return listeners;
}

export const disconnectListeners = (request?: IncomingMessage): unknown[] => listenersFor(request, SOCKET_EVENTS);

/** Whether the connection is closing, which precedes its events. */
export function isClosing({ req }: ServerResponse): boolean {
  const transport = (req as { stream?: Duplex } | undefined)?.stream ?? req?.socket;
  return Boolean(transport?.destroyed || transport?.writableEnded);
}

/** Reports a disconnect that reaches a listener other than `ofServer`, which by default are all the current ones. */
export function watchListeners(response: ServerResponse, ofServer: unknown[] | undefined, onExposed: OnExposed): void {
  const { req } = response;
  if (req?.httpVersionMajor !== 1 || typeof req.socket?.prependOnceListener !== 'function') return;
  const { socket } = req;
  const earlier = disconnectListeners(req);
  function check(event: string): void {
    const listeners = listenersFor(req, [event]);
    if (listeners.some((listener) => !earlier.includes(listener))) onExposed(true);
    else if (ofServer && listeners.some((listener) => !ofServer.includes(listener))) onExposed(false);
  }
  if (response.destroyed) return check('close');
  const own = SOCKET_EVENTS.map((event) => [event, () => check(event)] as const);
  for (const [event, listener] of own) socket.prependOnceListener(event, listener);
  // A single listener, because Node warns of a leak at eleven, and middleware adds its own.
  response.once('finish', () => own.forEach(([event, listener]) => socket.off(event, listener)));
}

/** After a disconnect, reports each read that shows it. On HTTP/2, the response itself shows it. */
export function watchReads({ req }: ServerResponse, onExposed: OnExposed): void {
  if (req?.httpVersionMajor !== 1 || !req.socket) return onExposed(false);
  // Node's own listeners have read them by then.
  process.nextTick(() => {
    for (const name of SOCKET_STATES) observeReads(req.socket, name, () => onExposed(true));
    if (req.aborted) for (const name of [...STATES, 'aborted']) observeReads(req, name, () => onExposed(true));
  });
}
