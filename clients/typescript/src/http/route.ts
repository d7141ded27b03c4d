// The rules for a protected route, shared by the Express and Fastify adapters.
import type { IncomingMessage } from 'node:http';
import type { Pool, PoolClient } from 'pg';
import { IN_FAILED_TRANSACTION, sqlstate } from '../classify.js';
import { connect, queryOf } from '../driver.js';
import { ConfigurationError, InvalidArgumentError, ResponseNotStoredError, TransientStatusError } from '../errors.js';
import { joinedClient, originalPool } from '../pool.js';
import { Key, literal, Result, toOutcome } from '../sql.js';
import { currentTransaction, RequestTransaction } from '../transaction.js';
import type { HeldResponse } from './hold.js';
import { fingerprint, parseKey } from './request.js';
import { type HttpResponse, problem, toReplay, toStored } from './response.js';

type Scope = string | number | bigint | null | undefined;

const ISOLATION_LEVELS = ['read committed', 'repeatable read', 'serializable'] as const;

export interface RouteOptions<Request> {
  /** The result of `transactionalPool()`. */
  pool: Pool;
  /** Returns the authenticated owner of the key. A null or empty result is an error. */
  scope: (request: Request) => Scope | Promise<Scope>;
  /** The operation whose contract applies. Default: `http:v1`. */
  operation?: string;
  /** Rejects a request without a key with 400, instead of running it unprotected. */
  required?: boolean;
  /** How long a retry waits for the first request before 409. Default: 0. `null` uses the database's setting. */
  waitTimeoutMs?: number | null;
  /** Rolls back every 4xx response instead of storing it. */
  rollbackClientErrors?: boolean;
  /** Default: 16 MiB. */
  maxRequestBytes?: number;
  /** Default: 8 MiB. */
  maxResponseBytes?: number;
  /** The time from the start of the handler to the end of its response. Default: 60 seconds. */
  responseTimeoutMs?: number;
  /** Default: the database's setting. */
  isolationLevel?: (typeof ISOLATION_LEVELS)[number];
  /** The schema of the extension or the SQL edition. Default: `idempotency`. */
  schema?: string;
  /** A setting, such as `app.tenant_id`, that is set to the scope for the transaction. */
  scopeSetting?: string;
  /** Receives the errors that the adapter turns into 5xx responses. */
  log?: (error: unknown) => void;
}

/** Starts the application's handler, and reports its errors to `fail`, which returns false if it is too late. */
export type Start = (transaction: PoolClient, fail: (error: unknown) => boolean) => void;

export class Route<Request> {
  private readonly pool: Pool;
  private readonly operation: string;

  constructor(private readonly options: RouteOptions<Request>) {
    this.pool = originalPool(options.pool);
    this.operation = options.operation ?? 'http:v1';
    if (typeof options.scope !== 'function') throw new ConfigurationError('scope must be a function of the request');
    // The database's error for an invalid operation or scope would reach the client as 400.
    if (!/^[a-z0-9][a-z0-9_.-]*:v[0-9]+$/.test(this.operation)) {
      throw new ConfigurationError(`operation '${this.operation}' must be a name and a version, such as 'orders:v1'`);
    }
    if (options.isolationLevel && !ISOLATION_LEVELS.includes(options.isolationLevel)) {
      throw new ConfigurationError(`isolationLevel must be one of: ${ISOLATION_LEVELS.join(', ')}`);
    }
  }

  applies({ method, headers }: IncomingMessage): boolean {
    if (method === 'GET' || method === 'HEAD' || method === 'OPTIONS') return false;
    return this.options.required || headers['idempotency-key'] !== undefined;
  }

  /** Serves a request. Rejects, after the rollback, with any error that the framework should handle. */
  async serve(
    request: Request,
    raw: IncomingMessage,
    held: HeldResponse,
    start: Start,
    log?: (error: unknown) => void,
  ): Promise<void> {
    try {
      held.send(await this.transact(await this.key(request, raw), raw, held, start));
    } catch (error) {
      const response = problem(error, this.options.log ?? log);
      if (response) return held.send(response);
      held.reset();
      throw error;
    }
  }

  private async key(request: Request, raw: IncomingMessage): Promise<Key> {
    const scope = await this.options.scope(request);
    const name = typeof scope === 'string' || typeof scope === 'bigint' || Number.isSafeInteger(scope) ? `${scope}` : '';
    if (!name.trim() || name.includes('\0') || Buffer.byteLength(name) > 255) {
      throw new ConfigurationError('scope must return a string of 1 to 255 bytes or an integer; authenticate first');
    }
    return new Key(this.options.schema, name, this.operation, parseKey(raw.headers['idempotency-key']));
  }

  private async transact(key: Key, raw: IncomingMessage, held: HeldResponse, start: Start): Promise<HttpResponse> {
    const { isolationLevel, scopeSetting, maxRequestBytes, waitTimeoutMs = 0 } = this.options;
    const statements = [
      isolationLevel ? `BEGIN ISOLATION LEVEL ${isolationLevel}` : 'BEGIN',
      ...(scopeSetting ? [`SELECT set_config(${literal(scopeSetting)}, ${literal(key.scope)}, true)`] : []),
      key.reserve(await fingerprint(raw, maxRequestBytes), waitTimeoutMs).inline(),
    ];
    const transaction = new RequestTransaction(this.pool, await connect(this.pool));
    let commit = false;
    try {
      const row = await transaction.begin(statements);
      if (row.state !== 'acquired') {
        const stored = toOutcome(row);
        return toReplay(stored.httpStatus, stored.response);
      }
      if (!raw.readableEnded) bindBodyEvents(raw, transaction);
      const response = await this.runHandler(transaction, held, start);
      commit = this.isFinal(response.status) && (await store(transaction, key, response));
      return response;
    } finally {
      await transaction.end(commit);
    }
  }

  private runHandler(transaction: RequestTransaction, held: HeldResponse, start: Start): Promise<HttpResponse> {
    const { maxResponseBytes = 8 * 1024 * 1024, responseTimeoutMs = 60_000 } = this.options;
    return new Promise((resolve, reject) => {
      let settled = false;
      const settle = (action: () => void) => {
        if (settled) return false;
        settled = true;
        clearTimeout(timer);
        action();
        return true;
      };
      const fail = (error: unknown) => settle(() => reject(error));
      const timer = setTimeout(() => {
        fail(new ResponseNotStoredError(`the response did not end within responseTimeoutMs (${responseTimeoutMs})`));
      }, responseTimeoutMs);
      // The extra turn of the event loop lets an error that is thrown right after the response cause a rollback.
      const onEnd = (response: HttpResponse) =>
        queueMicrotask(() => void transaction.drain().then(() => setImmediate(settle, () => resolve(response))));
      held.hold(maxResponseBytes, onEnd, fail);
      currentTransaction.run(transaction, start, joinedClient(transaction), fail);
    });
  }

  private isFinal(status: number): boolean {
    if (status >= 500 || [401, 408, 409, 425, 429].includes(status)) return false;
    return status < 400 || !this.options.rollbackClientErrors;
  }
}

/** Stream events do not inherit the context of the code that added their listeners. */
function bindBodyEvents(raw: IncomingMessage, transaction: RequestTransaction): void {
  const emit = raw.emit.bind(raw);
  raw.emit = (event: string, ...args: unknown[]) =>
    event === 'close' ? emit(event) : currentTransaction.run(transaction, () => emit(event, ...args));
}

/** Returns false if the transaction must roll back, although the response may still be sent. */
async function store(transaction: RequestTransaction, key: Key, response: HttpResponse): Promise<boolean> {
  if (transaction.retracted && response.status < 400) {
    throw new ResponseNotStoredError('the handler reported success and then rolled back');
  }
  try {
    if (transaction.failure) throw transaction.failure;
    const result = new Result(toStored(response), { httpStatus: response.status });
    await key.finish(result, { columns: 'state' }).run(queryOf(transaction.client));
    return true;
  } catch (cause) {
    if (cause instanceof TransientStatusError) return false;
    if (cause instanceof InvalidArgumentError) throw new ResponseNotStoredError(cause.message, { cause });
    if (cause !== transaction.failure && sqlstate(cause) !== IN_FAILED_TRANSACTION) throw cause;
    if (response.status >= 400) return false;
    throw new ResponseNotStoredError('the handler reported success in an aborted transaction', { cause });
  }
}
