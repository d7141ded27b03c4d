// The asynchronous context of the application's error handler, whose writes must survive the request's rollback.
import { AsyncLocalStorage } from 'node:async_hooks';
import type { PoolClient, QueryResult } from 'pg';
import { sharedState } from '../../support/copies.js';
import type { Statement } from '../sql-text/commands.js';
import type { SharedTransaction } from './transaction.js';

export interface Source {
  query(statement: Statement, values?: unknown[]): Promise<QueryResult>;
  connect(): Promise<PoolClient>;
}

/** Replaces the pool of a failed request for the application's error handler. */
export interface ErrorHandlerPool extends Source {
  readonly transaction: SharedTransaction;
  /** Whether its writes run in that transaction. */
  isJoined(): Promise<boolean>;
}

/** An adapter that cannot enter a context after the error enters one in advance, and sets `pool` later. */
export interface ErrorContext {
  pool?: ErrorHandlerPool;
}

export const errorContext = sharedState('error-context', new AsyncLocalStorage<ErrorContext | undefined>());

export const withoutErrorContext = <T>(work: () => T): T =>
  errorContext.getStore() ? errorContext.run(undefined, work) : work();
