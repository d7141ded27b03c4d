// Work outside the database: calls to a provider.
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ClientBase } from 'pg';
import { rejectGenerator } from './callback.js';
import { classify, isConnectionError, sqlstate } from './classify.js';
import {
  type Database,
  type Driver,
  ignore,
  isPool,
  isTrue,
  probeTransaction,
  type Query,
  toDriver,
} from './driver.js';
import {
  IdempotencyError,
  InTransactionError,
  NotPerformedError,
  ResponseNotStoredError,
  WrongStateError,
} from './errors.js';
import type { Options } from './once.js';
import {
  type Argument,
  AWAIT_DURABILITY,
  type Call,
  interval,
  jsonb,
  Key,
  OUTCOME,
  type Outcome,
  type Result,
  text,
  toOutcome,
  toResult,
  unfinishedError,
} from './sql.js';
import { isInRequest } from './transaction/pool.js';

/** The argument of the function that calls the provider. */
export interface Attempt<R> {
  /** The idempotency key to send to the provider. It is the same on every retry. */
  providerKey: string;
  /** The request as the first caller passed it. */
  request: R;
  /** Counts the owners of this key, from 1. */
  number: number;
  /** Becomes true if a renewal finds that the lease was lost. Start no further provider calls then. */
  leaseLost: boolean;
}

/** The options of `attempt`. */
export interface AttemptOptions<T, Tx> extends Options {
  /**
   * Runs in the transaction that completes the attempt, but not for a refusal. After a lost connection, the transaction
   * runs again on another one from the pool, so write only to `tx`.
   */
  record?: (tx: Tx, response: T) => unknown;
  /**
   * The lease in milliseconds, which is renewed while the provider call runs. If the database is a single client, the
   * renewals use it, so the callback must not. Default: 30 seconds.
   */
  leaseMs?: number;
}

const BEGUN = `${OUTCOME}, provider_key AS key, request::text AS request, attempt,
  1000 * pg_catalog.date_part('epoch', retry_after) AS retry_after_ms`;
/** The pauses before further tries to complete an attempt. A pool may hold several connections that were closed. */
const RECONNECT_DELAYS_MS = [0, 200];
const TESTING = "SELECT nullif(current_setting('idempotency.transactional_tests', true), '')::boolean AS testing";

/**
 * Commits an attempt, calls the provider through `fn`, and stores its result, a JSON value or a `Result`. An error from
 * `fn` is thrown again and leaves the attempt unsettled, unless it is `NotPerformedError`.
 *
 * Throws `InTransactionError`, `InProgressError`, `OutcomeUnknownError` or `RequestMismatchError` without calling `fn`.
 * Throws `ResponseNotStoredError` if the result is not JSON or the database is unreachable, and `StaleAttemptError` if
 * another worker has taken over. Both have the result in `response`.
 */
export async function attempt<R, T, Tx = ClientBase>(
  database: Database<Tx>,
  scope: string,
  operation: string,
  key: string,
  request: R,
  fn: (attempt: Attempt<R>) => T | Result<T> | PromiseLike<T | Result<T>>,
  { record, leaseMs = 30_000, waitTimeoutMs = 0, schema, durableReplays }: AttemptOptions<T, Tx> = {},
): Promise<Outcome<T>> {
  rejectGenerator(fn);
  rejectGenerator(record);
  const driver = toDriver(database);
  const commit: Query = (statement, values) => driver.transaction((_, query) => query(statement, values));
  const open = isInRequest(database) || (!isPool(database) && (await probeTransaction(commit)));
  if (open && !isTrue((await commit(TESTING, []))[0].testing)) {
    throw new InTransactionError(
      'attempt() cannot run inside a transaction or an idempotent() route, ' +
        'because its record must commit before the provider is called',
    );
  }

  const calls = new Key(schema, scope, operation, key);
  const token: Argument = ['uuid', randomUUID()];
  const lease = interval(leaseMs);
  const row = await calls
    .call('begin_attempt', BEGUN, jsonb(request), lease, token, interval(waitTimeoutMs))
    .run(commit);
  if (row.state === 'completed' || row.state === 'refused') {
    if (durableReplays) await commit(AWAIT_DURABILITY, []);
    return toOutcome(row);
  }
  if (row.state !== 'acquired') throw unfinishedError(row);

  const current: Attempt<R> = {
    providerKey: row.key as string,
    request: JSON.parse(row.request as string) as R,
    number: Number(row.attempt),
    leaseLost: false,
  };
  const renewal = calls.call('renew_attempt', 'state', token, lease);
  const renew = async () => {
    current.leaseLost ||= (await renewal.run(commit)).state !== 'acquired';
  };
  let result: Result<T> | undefined;
  try {
    // The lease survives one failed renewal.
    result = toResult<T>(rejectGenerator(await repeating(renew, leaseMs / 3, () => fn(current))));
    return await complete(driver, result, record, (result) => calls.finish(result, { token }), renewal);
  } catch (error) {
    // The note omits the message, which may contain request data.
    const note = text(error instanceof Error ? error.name : 'Error');
    const end = (name: string) => calls.call(name, 'state', token, note).run(commit);
    try {
      await end(error instanceof NotPerformedError && !result ? 'release_attempt' : 'retry_attempt');
    } catch (failure) {
      // retry_attempt requires a repeatable operation. After any other failure the lease expires, which is safe.
      if (failure instanceof WrongStateError) await end('mark_attempt_unknown').catch(ignore);
    }
    // After a provider call, a 4xx response would tell the client that nothing has happened.
    const status = classify(error)?.httpStatus ?? 500;
    const happened = result ? 'was called' : 'may have been called';
    const thrown =
      status >= 500 || status === 409 ? error : notStored(`${happened}, but the result was not stored`, error);
    if (result && thrown instanceof IdempotencyError) {
      Object.defineProperty(thrown, 'response', { value: result.response, configurable: true });
    }
    throw thrown;
  }
}

const notStored = (what: string, cause: unknown) => new ResponseNotStoredError(`the provider ${what}`, { cause });

/** Runs `record` and stores the result in one transaction, on a new connection if the first one is lost. */
async function complete<T, Tx>(
  driver: Driver<Tx>,
  result: Result<T>,
  record: AttemptOptions<T, Tx>['record'],
  toCall: (result: Result<T>) => Call,
  renewal: Call,
): Promise<Outcome<T>> {
  const finish = () => {
    try {
      return toCall(result);
    } catch (cause) {
      throw notStored('was called, but its response is not a JSON value; return only the members to store', cause);
    }
  };
  for (let tries = 0; ; tries++) {
    let recordError: unknown;
    try {
      return await driver.transaction(async (tx, query) => {
        // The COMMIT whose result was lost may have succeeded. The renewal waits for it.
        const hasEnded = tries > 0 && ['completed', 'refused'].includes((await renewal.run(query)).state as string);
        try {
          if (!result.refused && !hasEnded) rejectGenerator(await record?.(tx, result.response));
        } catch (error) {
          throw (recordError = error);
        }
        return { ...toOutcome<T>(await finish().run(query)), replayed: false };
      });
    } catch (error) {
      // An ORM reports a lost connection with errors of its own, which have no SQLSTATE.
      const isDrivers = error !== recordError && !sqlstate(error) && !(error instanceof IdempotencyError);
      if (!isDrivers && !isConnectionError(error)) throw error;
      if (tries === RECONNECT_DELAYS_MS.length) {
        throw notStored('was called, but repeated tries to store its response failed', error);
      }
      await sleep(RECONNECT_DELAYS_MS[tries]);
    }
  }
}

/** Calls `task` at intervals while `work` runs, and waits for a running call before it returns. */
async function repeating<T>(task: () => Promise<void>, intervalMs: number, work: () => T | PromiseLike<T>): Promise<T> {
  const stop = new AbortController();
  const loop = (async () => {
    while (await sleep(intervalMs, true, { signal: stop.signal }).catch(() => false)) await task().catch(ignore);
  })();
  try {
    return await work();
  } finally {
    stop.abort();
    await loop;
  }
}
