// The options of a protected route.
import type { Pool } from 'pg';
import { isPool } from '../database/connection.js';
import { ConfigurationError } from '../database/errors.js';
import { setupError } from '../database/setup-error.js';
import { MAX_TIMER_MS } from '../support/timers.js';
import { HEADER_NAME, type HttpResponse } from './response.js';

/**
 * Return this from `scope` to ignore the request's key, for example for a guest. Do not return it for expired
 * credentials: the retry of a committed request would run again. On a route with `required` or `scopeSetting`, the
 * request gets 500.
 */
export const UNPROTECTED: unique symbol = Symbol('UNPROTECTED');

// TypeScript widens a unique symbol in some return types, so any symbol is accepted here and checked at run time.
export type Scope = string | number | bigint | symbol | null | undefined;

const MODES = ['transaction', 'attempt'] as const;
const ISOLATION_LEVELS = ['read committed', 'repeatable read', 'serializable'] as const;
const UNUSED_TRANSACTION = ['warn', 'error', 'ignore'] as const;

/**
 * What became of a request with a key:
 *
 * - `executed`: the handler ran, and the key is completed.
 * - `replayed`: a stored response was sent.
 * - `in_progress`, `mismatch`, `gone`: the request got that 409, 422 or 410.
 * - `unknown`: the request left the key unknown, could not record its outcome, or got `outcome_unknown` (409 or 500).
 * - `freed`: the handler had no effect. It called `notPerformed()`, or rolled back with a status below 500.
 * - `failed`: any other failure that a retry may resolve.
 * - `rejected`: the adapter rejected the request, for example for a malformed key or an oversized body.
 */
export type RequestOutcome =
  'executed' | 'replayed' | 'in_progress' | 'mismatch' | 'gone' | 'unknown' | 'freed' | 'failed' | 'rejected';

/** The argument of `onOutcome`. Clients choose the key, so use neither it nor the scope as a metric's label. */
export interface OutcomeEvent {
  outcome: RequestOutcome;
  operation: string;
  /** Null if it is not known. */
  scope: string | null;
  /** Null if it is not known. */
  key: string | null;
  mode: (typeof MODES)[number];
}

/** The options of a protected route. A mode ignores the options of the other mode. */
export interface RouteOptions<Request> {
  /**
   * A node-postgres `Pool` itself, not a module that wraps its `query`, or the result of `transactionalPool()`. Attempt
   * mode only copies its settings.
   */
  pool: Pool;
  /**
   * Returns the authenticated owner of the key: a string of 1 to 255 bytes without NUL, an integer, or `UNPROTECTED`.
   * With any other result, including null or a blank string, the request gets 500.
   */
  scope: (request: Request) => Scope | Promise<Scope>;
  /**
   * `transaction` runs the handler exactly once, in the transaction that stores the key; use it if the handler only
   * writes through that transaction. `attempt` runs it unchanged and at most once. If it uses its own pool, or sends
   * mail or jobs, use `attempt` with an `operation` whose contract has `reconcile: false`. If it moves money, use
   * `attempt` with its own operation and a recovery job.
   *
   * Without a mode, the route uses transaction mode with the less strict checks of earlier releases, and emits a
   * process warning when it is declared.
   */
  mode?: (typeof MODES)[number];
  /**
   * For an adapter on a router or an application: if this returns `true`, the adapter leaves the request alone, and the
   * route may have its own adapter. It is not allowed in the defaults, which that route's adapter would inherit.
   */
  exempt?: (request: Request) => boolean | Promise<boolean>;
  /** The name of the header that contains the key. Default: `Idempotency-Key`. */
  keyHeader?: string;
  /** Returns the request's key, or nothing if it has none. Replaces the header. */
  keyFrom?: (request: Request) => string | null | undefined | Promise<string | null | undefined>;
  /**
   * If it returns true or throws, the response counts as a 5xx despite its status. The body is not compressed. In
   * transaction mode this rolls back, so select only responses that report no successful write.
   */
  isFailure?: (response: HttpResponse) => boolean | Promise<boolean>;
  /**
   * Called once for each protected request with a key, in the request's asynchronous context. That happens before the
   * response ends, unless the outcome is known only later. It is not awaited, and its errors are only logged.
   */
  onOutcome?: (event: OutcomeEvent) => unknown;
  /** If false, the response is not stored, and a retry gets 410. Default: true. */
  storeBody?: boolean;
  /**
   * Keys the stored digests of the query and the body with HMAC-SHA256, so that a copy of the database does not allow
   * guessing a password in them. Use at least 32 random bytes, and the same value in every process. A string is read as
   * UTF-8. An empty value or an explicit `undefined`, as from an unset environment variable, is a `ConfigurationError`.
   *
   * After the secret is set, changed or removed, the retry of an earlier request gets 422. Default: plain SHA-256.
   */
  fingerprintSecret?: string | Uint8Array;
  /**
   * Attempt mode: how long a key stays in progress after a crash, from 1 to 2,147,483,647 ms. The lease is renewed
   * every third of its length. Default: 30 seconds.
   */
  leaseMs?: number;
  /**
   * Attempt mode: the time after which the key of a running handler becomes `unknown`, from 1 to 2,147,483,647 ms. A
   * later response is still stored unless an operator has decided. Default: 15 minutes.
   */
  attemptTimeoutMs?: number;
  /**
   * Attempt mode: the pool for the package's statements. Handlers must not use it.
   *
   * By default, the routes of one `pool` share up to four connections with its settings, `Client` class and `connect`
   * listeners. They close after the pool's idle timeout (10 seconds if it has none), and do not keep the process alive.
   */
  attemptPool?: Pool;
  /**
   * The operation whose contract applies: a name and a version, such as `orders:v1`. Routes with the same operation
   * share their keys. Default: `http:v1`.
   */
  operation?: string;
  /** Rejects a request without a key with 400, instead of running it unprotected. Default: false. */
  required?: boolean;
  /**
   * How many milliseconds a retry waits for the first request before it gets 409. Default: 0. In transaction mode,
   * `null` uses the database's setting.
   */
  waitTimeoutMs?: number | null;
  /** Transaction mode: rolls back every 4xx response instead of storing it. Default: false. */
  rollbackClientErrors?: boolean;
  /**
   * Transaction mode, for compatibility: makes every 4xx response, thrown or sent, keep the writes that the handler has
   * committed. If there are any, the response is stored. An explicit `false` silences the warning about discarded
   * writes. Cannot be combined with `rollbackClientErrors`. Prefer attempt mode.
   */
  keepCommittedWrites?: boolean;
  /**
   * Transaction mode: what to do if a handler succeeds without using the request's transaction. `warn`, the default,
   * logs once per route, and `error` rolls back with 500.
   *
   * `ignore` also turns off the checks for other connections of the pool: for writes on them, and for waits that can
   * deadlock. Those checks wrap the pool's `connect` method and its clients' `query` method, and follow the handler with
   * `AsyncLocalStorage`.
   */
  unusedTransaction?: (typeof UNUSED_TRANSACTION)[number];
  /**
   * Makes a replay wait until the stored response is durable. Only the SQL edition needs it. The role needs EXECUTE on
   * `pg_logical_emit_message`. Default: false.
   */
  durableReplays?: boolean;
  /** The largest request body. A larger one gets 413. Default: 16 MiB. */
  maxRequestBytes?: number;
  /**
   * The largest response body. In base64, it must also fit the contract's size limit. A larger response rolls back with
   * 500 in transaction mode. In attempt mode it is sent, and a retry gets 410. Default: 8 MiB.
   */
  maxResponseBytes?: number;
  /**
   * Transaction mode: the milliseconds from the start of the handler to the end of its response, after which the
   * request rolls back. Default: 60 seconds.
   */
  responseTimeoutMs?: number;
  /** Transaction mode: the isolation level of the request's transaction. Default: the database's setting. */
  isolationLevel?: (typeof ISOLATION_LEVELS)[number];
  /**
   * Transaction mode: prepares the package's two calls once per connection, which saves CPU time on the server. Behind
   * PgBouncer in transaction mode, it needs `max_prepared_statements`; otherwise some requests roll back with 503.
   * Ignored with pg-native. Default: false.
   */
  preparedStatements?: boolean;
  /** The schema of the extension or the SQL edition. Default: `idempotency`. */
  schema?: string;
  /**
   * A setting, such as `app.tenant_id`, that is set to the scope for the transaction. In attempt mode, it applies only
   * to the package's statements.
   */
  scopeSetting?: string;
  /**
   * Receives warnings, and the errors that the adapter does not pass to the framework. Default: a process warning for
   * the former, and the console or Fastify's logger for the latter.
   */
  log?: (error: unknown) => void;
}

export const DEFAULT_OPERATION = 'http:v1';
export const ATTEMPT_TIMEOUT_MS = 900_000;
export const MAX_REQUEST_BYTES = 16 * 1024 * 1024;
export const MAX_RESPONSE_BYTES = 8 * 1024 * 1024;
const MAX_SCOPE_BYTES = 255;

/** Throws `ConfigurationError` for the first invalid option. */
export function checkOptions<Request>(options: RouteOptions<Request>): void {
  const { pool, scope, operation = DEFAULT_OPERATION, isolationLevel, unusedTransaction } = options;
  const reject = (message: string) => {
    throw new ConfigurationError(message);
  };
  if (!pool || !isPool(pool)) reject('pool must be a node-postgres Pool, or the result of transactionalPool()');
  if (typeof scope !== 'function') reject('scope must be a function of the request');
  // The database's error for an invalid operation would reach the client as 400.
  if (!/^[a-z0-9][a-z0-9_.-]*:v[0-9]+$/.test(operation)) {
    reject(`operation '${operation}' must be a name and a version, such as 'orders:v1'`);
  }
  if (options.mode && !MODES.includes(options.mode)) reject(`mode must be one of: ${MODES.join(', ')}`);
  if (isolationLevel && !ISOLATION_LEVELS.includes(isolationLevel)) {
    reject(`isolationLevel must be one of: ${ISOLATION_LEVELS.join(', ')}`);
  }
  if (unusedTransaction && !UNUSED_TRANSACTION.includes(unusedTransaction)) {
    reject(`unusedTransaction must be one of: ${UNUSED_TRANSACTION.join(', ')}`);
  }
  if (options.keepCommittedWrites && options.rollbackClientErrors) {
    reject('keepCommittedWrites and rollbackClientErrors contradict each other; set only one');
  }
  if (options.keyHeader !== undefined && !HEADER_NAME.test(options.keyHeader)) {
    reject("keyHeader must be the name of a header, such as 'X-Idempotency-Key'");
  }
  for (const name of ['keyFrom', 'isFailure', 'onOutcome'] as const) {
    if (options[name] !== undefined && typeof options[name] !== 'function') reject(`${name} must be a function`);
  }
  for (const name of ['leaseMs', 'attemptTimeoutMs'] as const) {
    const ms = options[name] ?? 1;
    if (!(typeof ms === 'number' && ms >= 1 && ms <= MAX_TIMER_MS)) {
      reject(`${name} must be a number of milliseconds from 1 to ${MAX_TIMER_MS}`);
    }
  }
  if (options.attemptPool && !isPool(options.attemptPool)) reject('attemptPool must be a node-postgres Pool');
}

/** Returns the scope's name, or undefined for `UNPROTECTED`. */
export function scopeName<Request>(
  scope: Scope,
  { required, scopeSetting }: RouteOptions<Request>,
): string | undefined {
  if (scope === UNPROTECTED) {
    if (!required && !scopeSetting) return undefined;
    throw setupError(
      'scope must not return UNPROTECTED on a route with required or scopeSetting',
      'a-scope-is-rejected',
    );
  }
  const isName = typeof scope === 'string' || typeof scope === 'bigint' || Number.isSafeInteger(scope);
  const name = isName ? String(scope) : '';
  if (name.trim() && !name.includes('\0') && Buffer.byteLength(name) <= MAX_SCOPE_BYTES) return name;
  throw setupError(
    'scope must return a string of 1 to 255 bytes or an integer; authenticate first, or return UNPROTECTED for a guest',
    'a-scope-is-rejected',
  );
}
