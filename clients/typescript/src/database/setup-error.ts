import { type Entry, withEntry } from '../support/troubleshooting.js';
import { ConfigurationError } from './errors.js';

/** The error for a mistake in set-up or use. */
export const setupError = (message: string, entry: Entry, options?: ErrorOptions): Error =>
  new ConfigurationError(withEntry(message, entry), options);
