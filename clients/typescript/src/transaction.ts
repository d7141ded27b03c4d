// The transaction of one HTTP request, which all of the handler's queries share.
import { AsyncLocalStorage } from 'node:async_hooks';
import type { Pool, PoolClient, QueryConfig, QueryResult, Submittable } from 'pg';
import { IN_FAILED_TRANSACTION, sqlstate, translate } from './classify.js';
import { ignore, isInTransaction, queryError, type Row } from './driver.js';
import { ResponseNotStoredError, UnfinishedError } from './errors.js';

export const currentTransaction = new AsyncLocalStorage<RequestTransaction | undefined>();

const CONTROL = /^(begin|start|commit|end|rollback|abort)\b(?:\s+(?:work|transaction)\b)?([a-z,\s]*);?$/i;
const SAVEPOINT = 'pg_idempotency_handler';
const MOVE_SAVEPOINT = `RELEASE ${SAVEPOINT}; SAVEPOINT ${SAVEPOINT}`;
const tag = (command: string): QueryResult => ({ command, rowCount: null, oid: 0, rows: [], fields: [] });

/**
 * Emulates the handler's BEGIN, COMMIT and ROLLBACK with a single savepoint: BEGIN moves it to the current position,
 * and ROLLBACK returns to it. An "owner" stands for a client that the handler has taken from the pool.
 */
export class RequestTransaction {
  /** False once the handler's queries are no longer accepted. */
  isOpen = true;
  /** Set if the transaction must not commit, although the server would allow it. */
  failure?: Error;
  /** Set if the handler rolled back a block after it had responded. */
  retracted = false;
  /** Resolves when the transaction has ended: to true if it committed. */
  readonly ended: Promise<boolean>;

  private resolveEnded: (committed: boolean) => void = ignore;
  private queue: Promise<unknown> = Promise.resolve();
  private pending = 0;
  private onIdle?: () => void;
  /** Owners between their BEGIN and their COMMIT or ROLLBACK. */
  private readonly blocks = new Set<object>();
  /** Owners that have run a statement since the savepoint. */
  private readonly users = new Set<object>();
  /** Whether the savepoint also precedes work of a block that has ended. */
  private overlapped = false;
  /** Whether COMMIT needs the server, after an error or to reset a transaction mode. */
  private mustRelease = false;

  constructor(
    readonly pool: Pool,
    readonly client: PoolClient,
  ) {
    this.ended = new Promise((resolve) => (this.resolveEnded = resolve));
  }

  /** Runs BEGIN and the statements that follow it in one round trip, and returns the last one's row. */
  async begin(statements: string[]): Promise<Row> {
    const results = await this.send(`${statements.join('; ')}; SAVEPOINT ${SAVEPOINT}`);
    return (results as unknown as QueryResult<Row>[])[statements.length - 1].rows[0];
  }

  inBlock(owner: object): boolean {
    return this.blocks.has(owner);
  }

  query(owner: object, config: string | QueryConfig, values?: unknown[]): Promise<QueryResult> {
    return this.enqueue(() => this.execute(owner, config, values));
  }

  /** Starts a cursor or a stream, whose errors are not visible here. */
  submit(owner: object, cursor: Submittable): void {
    if (!this.isOpen || this.failure) throw this.closedError();
    this.users.add(owner);
    this.mustRelease = true;
    this.client.query(cursor);
  }

  /** Discards an unfinished block of a client that the handler has released. */
  release(owner: object): void {
    if (!this.pending && !this.blocks.has(owner)) return;
    this.enqueue(async () => this.blocks.has(owner) && this.endBlock(owner, false)).catch(ignore);
  }

  /** Waits for running queries and open blocks, since a handler may respond before its COMMIT. */
  drain(): Promise<void> {
    return new Promise((resolve) => {
      this.onIdle = () => {
        if (this.pending || (this.blocks.size && !this.failure)) return;
        this.isOpen = false;
        resolve();
      };
      this.onIdle();
    });
  }

  /** Ends the transaction and releases the connection. Throws only if a COMMIT fails. */
  async end(commit: boolean): Promise<void> {
    this.isOpen = false;
    let clean = false;
    try {
      // ROLLBACK would have to wait for a running query; closing the connection does not.
      if (this.pending) return;
      await this.send(commit ? 'COMMIT' : 'ROLLBACK');
      clean = true;
    } catch (error) {
      if (commit) throw error;
    } finally {
      this.client.release(!clean);
      this.resolveEnded(commit && clean);
    }
  }

  closedError(): Error {
    return this.failure ?? new ResponseNotStoredError("the request's transaction has already ended");
  }

  private enqueue<T>(work: () => Promise<T>): Promise<T> {
    if (!this.isOpen) return Promise.reject(this.closedError());
    this.pending++;
    const result = this.queue.then(() => {
      if (!this.isOpen || this.failure) throw this.closedError();
      return work();
    });
    const done = () => {
      this.pending--;
      this.onIdle?.();
    };
    this.queue = result.then(done, done);
    return result;
  }

  private async execute(owner: object, config: string | QueryConfig, values?: unknown[]): Promise<QueryResult> {
    const control = CONTROL.exec((typeof config === 'string' ? config : (config.text ?? '')).trim());
    if (control) {
      const [verb, modes] = [control[1].toLowerCase(), control[2].trim()];
      if (verb === 'begin' || verb === 'start') return this.beginBlock(owner, modes);
      if (!modes) return this.endBlock(owner, verb === 'commit' || verb === 'end');
    }
    this.users.add(owner);
    const result = await this.send(config, values);
    // The tag does not distinguish ROLLBACK TO from a ROLLBACK within a longer query.
    const rolledBack = [result].flat().some(({ command }) => command === 'ROLLBACK');
    if (rolledBack && !(await isInTransaction(this.client))) this.fail("the handler ended the request's transaction");
    return result;
  }

  private async beginBlock(owner: object, modes: string): Promise<QueryResult> {
    if (!this.blocks.size && this.users.size) await this.moveSavepoint();
    if (modes) {
      // The server rejects an isolation level other than the request's.
      await this.send(`SET TRANSACTION ${modes}`);
      this.mustRelease = true;
    }
    this.blocks.add(owner);
    return tag('BEGIN');
  }

  private async endBlock(owner: object, commit: boolean): Promise<QueryResult> {
    if (!this.blocks.delete(owner)) return tag(commit ? 'COMMIT' : 'ROLLBACK');
    if (commit) {
      try {
        if (this.blocks.size) this.overlapped ||= this.users.size > 0;
        else if (this.mustRelease) await this.moveSavepoint();
        return tag('COMMIT');
      } catch (error) {
        // As on the server, COMMIT of a failed block rolls it back.
        if (sqlstate(error) !== IN_FAILED_TRANSACTION) throw error;
      }
    }
    if (this.onIdle) this.retracted = true;
    this.users.delete(owner);
    if (this.users.size || this.overlapped) this.fail("a ROLLBACK would also undo the handler's concurrent queries");
    else await this.send(`ROLLBACK TO ${SAVEPOINT}`);
    return tag('ROLLBACK');
  }

  private async moveSavepoint(): Promise<void> {
    await this.send(MOVE_SAVEPOINT);
    this.users.clear();
    this.mustRelease = this.overlapped = false;
  }

  private fail(message: string): void {
    this.failure ??= new ResponseNotStoredError(message);
  }

  private async send(config: string | QueryConfig, values?: unknown[]): Promise<QueryResult> {
    try {
      return await this.client.query(config, values);
    } catch (error) {
      this.mustRelease = true;
      // A COMMIT within a longer query has failed. Later statements would commit without the key.
      if (translate(error) instanceof UnfinishedError) this.fail("the handler ended the request's transaction");
      throw queryError(this.client, error);
    }
  }
}
