// A route in transaction mode, for all adapters: begins the transaction, reserves the key, and replays.
import { AsyncResource } from 'node:async_hooks';
import type { KeyObject } from 'node:crypto';
import type { Pool } from 'pg';
import { connect, guard } from '../database/connection.js';
import { AWAIT_DURABILITY, type Call, type Key, OUTCOME } from '../database/statements.js';
import type { Step } from '../database/batch.js';
import { prepareWatching } from '../database/shared-transaction/other-connections.js';
import { originalPool } from '../database/shared-transaction/pool.js';
import { RequestTransaction } from './request-transaction.js';
import { type Log, warn } from '../support/warnings.js';
import { checkOptions, type RouteOptions } from '../http/options.js';
import { Report } from '../http/events.js';
import { raisedStatus } from '../http/thrown.js';
import { MAX_REQUEST_BYTES } from '../node/request.js';
import { type HttpResponse, problem } from '../http/stored.js';
import { identify, MAX_RESPONSE_BYTES, mayNeedKey, replay, SAFE_METHODS } from '../http/route.js';
import { secretOf, withSecret } from '../http/fingerprint/request.js';
import { Binding } from '../http/transaction-of.js';
import type { Exchange } from './exchange.js';
import { Handling, type Policy, TRANSIENT_STATUSES } from './commit.js';
import type { RunSettings } from './run.js';

const SHARED_QUEUES =
  "with transactionalPool(), a queue that requests share can run one request's queries in another's transaction, " +
  'and scopeSetting would then expose its rows; use a plain pool and transactionOf(), or AsyncResource.bind each job';

const NO_MODE =
  'a route was declared without a mode, so it uses transaction mode with the less strict checks of earlier releases, ' +
  "which can commit a write without its key; set mode: 'attempt' for an existing handler, " +
  "or mode: 'transaction' for a short one that only works in the database";

const RESERVED = OUTCOME.and({ role: "pg_catalog.current_setting('role')" });

const warnedPools = new WeakSet<Pool>();

export class Route<Request extends object> implements Policy<Request> {
  readonly settings: RunSettings;
  private readonly pool: Pool;
  private readonly secret?: KeyObject;
  private readonly warned = new Set<string>();

  constructor(readonly options: RouteOptions<Request>) {
    checkOptions(options);
    this.secret = secretOf(options);
    // Like a deprecation, it is a process warning: `log` may use a logger that does not exist yet.
    if (!options.mode) warn(NO_MODE);
    this.pool = originalPool(options.pool) ?? options.pool;
    guard(this.pool);
    if (options.unusedTransaction !== 'ignore') prepareWatching(this.pool);
    const { keepCommittedWrites = false, rollbackClientErrors = false } = options;
    this.settings = {
      maxResponseBytes: options.maxResponseBytes ?? MAX_RESPONSE_BYTES,
      responseTimeoutMs: options.responseTimeoutMs ?? 60_000,
      keepCommittedWrites,
      usesContext: this.pool !== options.pool,
      isStrict: options.mode === 'transaction',
      rollsBack: (status) =>
        status >= (rollbackClientErrors ? 400 : 500) || (!keepCommittedWrites && TRANSIENT_STATUSES.has(status)),
    };
    if (this.settings.usesContext && options.scopeSetting && !warnedPools.has(this.pool)) {
      warnedPools.add(this.pool);
      warn(SHARED_QUEUES, options.log);
    }
  }

  /** If this returns true, the adapter calls the handler directly instead of `serve`. */
  bypasses(exchange: Exchange<Request>): boolean {
    if (mayNeedKey(this.options, exchange)) return false;
    const isRead = SAFE_METHODS.has(exchange.method) && !this.options.scopeSetting;
    if (!this.settings.usesContext && !isRead) return false;
    new Binding(exchange.request, this.pool, this.logOf(exchange));
    return true;
  }

  /**
   * Returns the response to send, or undefined if the adapter must call the handler directly.
   * Rejects, after the rollback, with any error that the framework should handle.
   */
  async serve(exchange: Exchange<Request>): Promise<HttpResponse | undefined> {
    const { options } = this;
    const report = new Report(options, this.logOf(exchange));
    try {
      const { scope, key } = await identify(options, exchange, report, Boolean(options.scopeSetting));
      if (scope === undefined && this.settings.usesContext) {
        return void new Binding(exchange.request, this.pool, this.logOf(exchange));
      }
      const statements: Step[] = [
        { text: options.isolationLevel ? `BEGIN ISOLATION LEVEL ${options.isolationLevel}` : 'BEGIN' },
      ];
      if (scope !== undefined && options.scopeSetting) {
        statements.push({ text: 'SELECT pg_catalog.set_config($1, $2, true)', values: [options.scopeSetting, scope] });
      }
      if (!key) {
        await exchange.receiveBody(options.maxRequestBytes ?? MAX_REQUEST_BYTES);
        return await this.transact(exchange, report, statements, scope);
      }

      const { maxRequestBytes, waitTimeoutMs = 0 } = options;
      const fingerprint = withSecret(await exchange.fingerprint(maxRequestBytes), this.secret);
      const reserve = key.reserve(fingerprint, waitTimeoutMs, RESERVED);
      return await this.transact(exchange, report, [...statements, reserve.step()], scope, key, reserve);
    } catch (error) {
      if (!report.hasRun) report.sendError(error);
      const response = problem(error, this.logOf(exchange));
      if (response) report.send(rolledBack(response.status));
      else reportRaised(exchange, report, error);
      if (response) return response;
      throw error;
    }
  }

  logOf(exchange: Exchange<Request>): Log {
    return this.options.log ?? exchange.log ?? console.error;
  }

  warnOnce(exchange: Exchange<Request>, problem: string): void {
    const message = `${exchange.method} ${exchange.pattern() ?? 'request'}: ${problem}`;
    if (this.warned.has(message)) return;
    this.warned.add(message);
    warn(message, this.options.log);
  }

  private async transact(
    exchange: Exchange<Request>,
    report: Report,
    statements: Step[],
    scope?: string,
    key?: Key,
    reserve?: Call,
  ): Promise<HttpResponse> {
    const transaction = new RequestTransaction(
      this.pool,
      await connect(this.pool),
      this.settings,
      this.logOf(exchange),
    );
    const { scopeSetting } = this.options;
    if (scopeSetting)
      transaction.blocks.settings.assign({ name: scopeSetting.toLowerCase(), value: scope, isLocal: true }, 0);
    let row;
    try {
      row = await transaction.begin(statements);
      if (reserve) row = reserve.read(row);
    } catch (error) {
      await transaction.end(false);
      throw reserve ? reserve.translate(error) : error;
    }
    if (key) transaction.blocks.settings.ownRole = row.role as string;
    if (!key || row.state === 'acquired') {
      const handling = new Handling(this, exchange, transaction, key);
      report.hasRun = true;
      const response = await handling.respond();
      report.send(handling.isCommitted ? 'executed' : rolledBack(response.status));
      return response;
    }
    if (this.options.durableReplays) {
      try {
        await transaction.commitAfter([{ text: AWAIT_DURABILITY }]);
      } catch (error) {
        await transaction.end(false);
        throw error;
      }
      await transaction.end(true);
    } else {
      // A replay has written nothing, so it does not wait. The connection returns to the pool after the ROLLBACK.
      transaction.end(false).catch(this.logOf(exchange));
    }
    return replay(this.options, exchange, row, report);
  }
}

const rolledBack = (status: number) => (status < 500 ? 'freed' : 'failed');

/** For an error that the framework handles, after the rollback. */
function reportRaised<Request>(exchange: Exchange<Request>, report: Report, error: unknown): void {
  if (!report.isExpected) return;
  // After a rollback of writes, 500 replaces a status below 400.
  const send = (status = raisedStatus(error)) =>
    report.send(status < 400 && exchange.reviewErrorStatus ? 'failed' : rolledBack(status));
  // A framework may respond from a callback that has lost the request's context.
  if (exchange.watchErrorStatus) exchange.watchErrorStatus(AsyncResource.bind(send));
  else send();
}
