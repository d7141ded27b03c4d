// Jest runs the package in a realm with its own built-in classes, so `instanceof` misses the objects that Node.js
// creates. The checks of `types` work across realms, but miss a proxy or an object that only inherits the prototype.
import { types } from 'node:util';

export const isErrorObject = (value: unknown): value is Error =>
  value instanceof Error || types.isNativeError(value) || isDomException(value);

/** In Node.js 20, a DOMException, such as that of a timeout, is not a native error. Jest shares its class. */
const isDomException = (value: unknown): boolean => typeof DOMException === 'function' && value instanceof DOMException;

export const isMapOrSet = (value: unknown): boolean =>
  typeof value === 'object' &&
  (value instanceof Map || value instanceof Set || types.isMap(value) || types.isSet(value));

export const isPromise = (value: unknown): value is Promise<unknown> =>
  value instanceof Promise || (typeof value === 'object' && types.isPromise(value));
