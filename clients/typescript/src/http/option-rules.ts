// The valid values of a route's options.
import { types } from 'node:util';
import {
  FLAG,
  FUNCTION,
  isName,
  milliseconds,
  numeric,
  readOptions,
  type Rule,
  type Rules,
  when,
} from '../core/option-rules.js';
import { RULES as CORE_RULES } from '../core/options.js';
import { isPool } from '../database/connection.js';
import { setupError } from '../database/setup-error.js';
import { MAX_TIMER_MS } from '../support/timers.js';
import {
  DEFAULTS,
  ISOLATION_LEVELS,
  MODES,
  type RouteOptions,
  type RouteSettings,
  UNUSED_TRANSACTION,
} from './options.js';
import { HEADER_NAME } from './response.js';

const matches = (pattern: RegExp, value: unknown) => typeof value === 'string' && pattern.test(value);
const oneOf = (values: readonly unknown[]) => when(`one of: ${values.join(', ')}`, (value) => values.includes(value));

export const BYTES = numeric('a number of bytes', (bytes) => bytes >= 0);
// The database's error for an invalid operation would reach the client as 400.
export const OPERATION = when("a name and a version, such as 'orders:v1'", (value) =>
  matches(/^[a-z0-9][a-z0-9_.-]*:v[0-9]+$/, value),
);
export const SECRET: Rule = {
  ...when(
    'a string or a Uint8Array, and not empty; check its environment variable',
    (value) => (typeof value === 'string' || types.isUint8Array(value)) && value.length,
  ),
  rejectsUndefined: true,
};

const RULES: Rules<RouteOptions<never>> = {
  pool: { ...when('a node-postgres Pool, or the result of transactionalPool()', isPool), isRequired: true },
  scope: { ...FUNCTION, expected: 'a function of the request', isRequired: true },
  mode: {
    ...oneOf(MODES),
    expected:
      "'transaction' for a handler that only writes to the database, or 'attempt' for one with an effect outside it, " +
      'such as mail or a charge (docs/http.md#choose-a-mode)',
    isRequired: true,
  },
  exempt: FUNCTION,
  // No client sends a header under its CGI name, so every request would run unprotected.
  keyHeader: when(
    "the name of a header as the client sends it, such as 'X-Idempotency-Key', without 'HTTP_'",
    (value) => matches(HEADER_NAME, value) && !matches(/^HTTP_/i, value),
  ),
  keyFrom: FUNCTION,
  isFailure: FUNCTION,
  onOutcome: FUNCTION,
  storeBody: FLAG,
  fingerprintSecret: SECRET,
  leaseMs: milliseconds(1, MAX_TIMER_MS),
  attemptTimeoutMs: milliseconds(1, MAX_TIMER_MS),
  disconnectTimeoutMs: milliseconds(1, MAX_TIMER_MS),
  attemptPool: when('a node-postgres Pool', isPool),
  operation: OPERATION,
  required: FLAG,
  waitTimeoutMs: CORE_RULES.waitTimeoutMs,
  rollbackClientErrors: FLAG,
  unusedTransaction: oneOf(UNUSED_TRANSACTION),
  durableReplays: CORE_RULES.durableReplays,
  maxRequestBytes: BYTES,
  maxResponseBytes: BYTES,
  responseTimeoutMs: milliseconds(1, MAX_TIMER_MS),
  isolationLevel: oneOf(ISOLATION_LEVELS),
  preparedStatements: FLAG,
  schema: CORE_RULES.schema,
  scopeSetting: when("the name of a setting, such as 'app.tenant_id'", isName),
  log: FUNCTION,
};

/** Checks a route's options, and adds the defaults. */
export const readRouteOptions = <Request>(options: RouteOptions<Request>): RouteSettings<Request> => ({
  ...DEFAULTS,
  ...readOptions<RouteOptions<Request>>('a route', options, RULES),
});

/** Checks the options that all routes of `idempotency()` share. */
export function checkDefaults(defaults?: Pick<RouteOptions<never>, 'exempt'>): void {
  if (defaults?.exempt === undefined) return;
  throw setupError(
    "exempt is not allowed in the defaults, because an exempt route's own adapter would inherit it and " +
      'protect nothing; pass it to the idempotent() call for the router or the application',
    'an-option-is-rejected',
  );
}
