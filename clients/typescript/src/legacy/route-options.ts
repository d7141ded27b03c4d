// What transaction mode keeps for released programs: no mode, and `keepCommittedWrites`.
import type { RouteOptions } from '../http/options.js';
import { isClientError } from '../http/status.js';
import { withEntry } from '../support/troubleshooting.js';
import { warn } from '../support/warnings.js';

export interface LegacySettings {
  /** Whether the route names its mode. Otherwise it keeps what earlier releases accepted. */
  isStrict: boolean;
  /** Whether committed writes survive a later failed statement. */
  keepCommittedWrites: boolean;
}

const NO_MODE = withEntry(
  'a route was declared without a mode, so it uses transaction mode with the less strict checks of earlier releases, ' +
    "which can commit a write without its key; pass mode: 'transaction' after checking the handler " +
    "(docs/http.md#check-your-handlers), or mode: 'attempt' only if it has an effect outside the database, " +
    'such as mail or a charge (docs/http.md#choose-a-mode)',
  'a-route-is-not-set-up',
);
const DISCARDED = withEntry(
  'writes that the handler had committed were rolled back with its error; ' +
    'if they must survive it, exempt the route (docs/http.md#check-your-handlers), ' +
    'and otherwise set keepCommittedWrites: false to silence this warning',
  'a-handler-cannot-run-in-the-transaction',
);

/** Reads the compatibility settings from a route's options, and warns of a missing mode. */
export function legacySettings(options: RouteOptions<never>): LegacySettings {
  const { mode, keepCommittedWrites = false } = options;
  // Like a deprecation, it is a process warning: `log` may use a logger that does not exist yet.
  if (!mode) warn(NO_MODE);
  return { isStrict: mode === 'transaction', keepCommittedWrites };
}

/** The warning for writes that were rolled back with this status, if `keepCommittedWrites` would have kept them. */
export const discardWarning = (options: RouteOptions<never>, status: number): string | undefined =>
  isClientError(status) && options.keepCommittedWrites === undefined && !options.rollbackClientErrors
    ? DISCARDED
    : undefined;
