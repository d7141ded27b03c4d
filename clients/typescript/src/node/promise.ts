// Recognizes the result of an asynchronous handler.
import { types } from 'node:util';

/** Under Jest, the promises of Node's own modules belong to another realm, so `instanceof` alone would miss them. */
export const isPromise = (value: unknown): value is Promise<unknown> =>
  value instanceof Promise || (typeof value === 'object' && types.isPromise(value));
