// Recognizes a test's proxy, which looks like a Prisma client but forwards to the test's transaction. This reads private
// symbols of Prisma. If a release changes them, such a proxy is treated as a client.
import { AsyncResource } from 'node:async_hooks';
import { randomUUID } from 'node:crypto';
import type { Query } from './connection.js';

/** The ID of a transaction, or its scope in the releases that can nest transactions. */
type Mark = string | { txId?: unknown; scopeId?: unknown; scopeState?: { stack?: unknown } };

const SYMBOLS = ['scope_context', 'id'].map((name) => Symbol.for(`prisma.client.transaction.${name}`));

/** Returns the value that identifies an interactive transaction, or undefined for a client. */
export function transactionMark(target: unknown): Mark | undefined {
  try {
    return SYMBOLS.map((symbol) => (target as Record<symbol, Mark | undefined>)[symbol]).find(Boolean);
  } catch {
    return undefined; // A proxy may accept only strings.
  }
}

/** Returns the ID that an interactive transaction shares with its nested ones. */
export function transactionIdOf(target: unknown): unknown {
  const mark = transactionMark(target);
  return typeof mark === 'object' ? mark.txId : mark;
}

const markOutsideRequests = AsyncResource.bind(transactionMark);

/**
 * Returns the mark of the transaction to which `client` forwards in every asynchronous context. An application's proxy
 * that finds the current request's transaction through that context has none.
 */
export function testTransactionOf(client: object): Mark | undefined {
  const mark = transactionMark(client);
  return mark !== undefined && mark === markOutsideRequests(client) ? mark : undefined;
}

/** Whether Prisma is known to have no transaction open inside this one. */
export function hasNoNestedTransaction(mark: Mark): boolean {
  if (typeof mark === 'string') return true;
  const stack = mark.scopeState?.stack;
  return Array.isArray(stack) && stack.at(-1) === mark.scopeId;
}

const READ_MARKER = "SELECT coalesce(pg_catalog.current_setting('pg_idempotency.call', true), '') AS marker";

/** Returns a function that reports whether the transaction has since been rolled back to an earlier savepoint. */
export async function watchForUndo(query: Query): Promise<() => Promise<boolean>> {
  const read = async () => (await query(READ_MARKER, []))[0].marker;
  const before = await read();
  await query("SELECT pg_catalog.set_config('pg_idempotency.call', $1, true)", [randomUUID()]);
  return () =>
    read().then(
      (marker) => marker === before,
      () => false,
    );
}
