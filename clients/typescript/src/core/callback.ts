import { types } from 'node:util';
import { ConfigurationError } from '../database/errors.js';

/** Checks a callback or its result. A generator's body would not run, although the work would be recorded as done. */
export function rejectGenerator<T>(value: T): T {
  if (types.isGeneratorFunction(value) || types.isGeneratorObject(value)) {
    throw new ConfigurationError('the callback is a generator, so its work would not run; use an async function');
  }
  return value;
}
