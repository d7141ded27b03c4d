// What transaction mode keeps for released programs: no mode, `transactionalPool` and `keepCommittedWrites`.
import type { Pool } from 'pg';
import { originalPool } from '../database/shared-transaction/pool.js';
import type { RouteOptions } from '../http/options.js';
import { isClientError } from '../http/status.js';
import { withEntry } from '../support/troubleshooting.js';
import { warn } from '../support/warnings.js';

export interface LegacySettings {
  /** Whether the route names its mode. Otherwise it keeps what earlier releases accepted. */
  isStrict: boolean;
  /** Whether the handler finds its transaction through the asynchronous context. */
  usesContext: boolean;
  /** Whether committed writes survive a later failed statement. */
  keepCommittedWrites: boolean;
}

const SHARED_QUEUES = withEntry(
  "with transactionalPool(), a queue that requests share can run one request's queries in another's transaction, " +
    'and scopeSetting would then expose its rows; use a plain pool and transactionOf(), or AsyncResource.bind each job',
  'a-write-bypasses-the-transaction',
);
const NO_MODE = withEntry(
  'a route was declared without a mode, so it uses transaction mode with the less strict checks of earlier releases, ' +
    'which can commit a write without its key; choose by what the handler does (docs/http.md#choose-a-mode): ' +
    "mode: 'transaction' if it only writes through the request's transaction, " +
    "mode: 'attempt' on an operation with reconcile: false if it uses its own pool or sends mail or jobs, " +
    "or mode: 'attempt' with its own operation and a recovery job if it moves money",
  'a-route-is-not-set-up',
);
const DISCARDED = withEntry(
  'writes that the handler had committed were rolled back with its error; ' +
    'set keepCommittedWrites to true to keep them with a 4xx response, or to false to silence this warning',
  'a-handler-cannot-run-in-the-transaction',
);

const warnedPools = new WeakSet<Pool>();

/** Also warns of the risks of these settings. */
export function legacySettings(options: RouteOptions<never>): LegacySettings {
  const { mode, keepCommittedWrites = false } = options;
  // Like a deprecation, it is a process warning: `log` may use a logger that does not exist yet.
  if (!mode) warn(NO_MODE);
  const pool = originalPool(options.pool);
  const usesContext = pool !== options.pool;
  if (usesContext && options.scopeSetting && !warnedPools.has(pool)) {
    warnedPools.add(pool);
    warn(SHARED_QUEUES, options.log);
  }
  return { isStrict: mode === 'transaction', usesContext, keepCommittedWrites };
}

/** The warning for writes that were rolled back with this status, if `keepCommittedWrites` would have kept them. */
export const discardWarning = (options: RouteOptions<never>, status: number): string | undefined =>
  isClientError(status) && options.keepCommittedWrites === undefined && !options.rollbackClientErrors
    ? DISCARDED
    : undefined;
