// What both modes do with a Node response.
import type { OutgoingHttpHeader, ServerResponse } from 'node:http';

export type Method = (...args: unknown[]) => unknown;
export type HeaderMap = Record<string, OutgoingHttpHeader | undefined>;

/** Express's response, or Fastify's reply. */
export interface Reply {
  raw?: ServerResponse;
  getHeaders(): HeaderMap;
  status(code: number): unknown;
  removeHeader(name: string): unknown;
}

export const rawResponse = (reply: Reply): ServerResponse =>
  reply.raw?.writeHead ? reply.raw : (reply as unknown as ServerResponse);

/**
 * Whether Node has written the head. `response.headersSent` can be wrong in both directions, because @fastify/express
 * replaces it by a flag that says whether Express's `send` has been called.
 */
export const isHeadWritten = (response: ServerResponse): boolean =>
  Reflect.get(Object.getPrototypeOf(response), 'headersSent', response) ?? response.headersSent;

/** Whether some code has begun to respond. Hooks or a buffer may still be delaying the head. */
export const hasBegun = (response: ServerResponse): boolean => response.headersSent || isHeadWritten(response);

export const markEnded = (response: ServerResponse): ServerResponse =>
  Object.defineProperty(response, 'writableEnded', { value: true, configurable: true });

export const isCallback = (argument: unknown): argument is () => void => typeof argument === 'function';

/** Replaces an object's method. `wrapper` gets the arguments and the previous method, which is also returned. */
export function wrap(target: object, name: string, wrapper: (args: unknown[], original: Method) => unknown): Method {
  const methods = target as Record<string, Method>;
  const original = methods[name].bind(target);
  const method: Method = (...args) => wrapper(args, original);
  methods[name] = method;
  return original;
}

export const endListeners = (response: ServerResponse): unknown[] =>
  response.rawListeners('finish').concat(response.rawListeners('close'));

/**
 * A handler may wait for the end of its response, while the response waits for the handler. This calls and removes the
 * listeners that were added since `endListeners` returned `outer`; the others get the real events.
 */
export function notifyHandler(response: ServerResponse, outer: unknown[], events = ['finish', 'close']): void {
  for (const event of events) {
    for (const listener of response.rawListeners(event) as (() => void)[]) {
      if (outer.includes(listener)) continue;
      response.off(event, listener);
      listener.call(response);
    }
  }
}
