// Presents a shared transaction as a node-postgres client.
import type { ClientBase, PoolClient, QueryResult, Submittable } from 'pg';
import { BATCH } from '../batch.js';
import { beginsOrEnds, parse, type Statement } from '../sql-text/commands.js';
import { listenerMethods } from './listeners.js';
import type { SharedTransaction } from './transaction.js';

export type Callback = (error: unknown, ...results: unknown[]) => void;

/**
 * `held`: taken from the pool, so that the COMMIT waits for its release. `request`: `request.transaction`.
 * `callback`: the argument of a callback, which knows that it runs in a transaction.
 */
export type ClientKind = 'held' | 'request' | 'callback';

/** Returns a client whose queries run in the transaction. */
export function sharedClient(transaction: SharedTransaction, kind: ClientKind): PoolClient {
  const sender = {}; // Only its identity matters: it distinguishes this client from the others.
  if (kind === 'held') transaction.hold(sender);
  // Once the transaction is closed, a query waits for the COMMIT and then runs on the pool. A held client's query and
  // transaction control need one particular connection, so they still go to the transaction, which rejects them.
  const query = withCallback((statement, values) =>
    transaction.isOpen || kind === 'held' || parse(statement).some(beginsOrEnds)
      ? transaction.query(sender, statement, values)
      : whenCommitted(transaction, () => transaction.pool.query(statement, values)),
  );
  return override<ClientBase>(transaction.client, {
    query: withCursors(query, (cursor) => transaction.submit(sender, cursor)),
    ...listenerMethods(transaction),
    release: (destroy?: unknown) => transaction.release(sender, Boolean(destroy)),
    getTransactionStatus: () => (kind === 'callback' || transaction.blocks.open.has(sender) ? 'T' : 'I'),
  }) as PoolClient;
}

export type Cursor = Submittable & { callback?: unknown; text?: string; handleError?(error: unknown): void };

/** Returns a client's `query` method, which passes a cursor or a stream to `submit`. */
export function withCursors(query: (...args: unknown[]) => unknown, submit: (cursor: Cursor) => unknown) {
  return (...args: unknown[]) => {
    const cursor = args[0] as Cursor;
    if (typeof cursor.submit !== 'function') return query(...args);
    // The BEGIN of a nested `once` or `consume` must become a savepoint, so their statements are sent separately.
    if (BATCH in cursor) return query(cursor.text);
    if (typeof args.at(-1) === 'function') cursor.callback ??= args.at(-1);
    submit(cursor);
    return cursor;
  };
}

/** Runs `work` after the transaction has committed. Rejects if it rolls back. */
export async function whenCommitted<T>(transaction: SharedTransaction, work: () => Promise<T>): Promise<T> {
  // After a rollback the key is free, so a retry would repeat any work that committed now.
  return (await transaction.ended) || (await transaction.allowsLateQuery?.()) ? work() : transaction.rejectQuery();
}

/** Adds the callback form of `query`. Unlike the driver's, it preserves the caller's asynchronous context. */
export function withCallback(query: (statement: Statement, values?: unknown[]) => Promise<QueryResult>) {
  return (...args: unknown[]) => {
    const callback = typeof args.at(-1) === 'function' ? (args.pop() as Callback) : undefined;
    const result = query(args[0] as Statement, args[1] as unknown[] | undefined);
    if (!callback) return result;
    result.then((value) => callback(undefined, value), callback);
  };
}

/**
 * Returns a view of `target` in which `methods` replace its members, without changing the target. It is a proxy,
 * because ORMs recognize a pool with `instanceof`.
 */
export function override<T extends object>(target: T, methods: Record<string | symbol, unknown>): T {
  const holder = (name: string | symbol) => (Object.hasOwn(methods, name) ? methods : target);
  return new Proxy(target, {
    get: (_, name) => Reflect.get(holder(name), name),
    set: (_, name, value) => Reflect.set(holder(name), name, value),
    deleteProperty: (_, name) => holder(name) === methods || Reflect.deleteProperty(target, name),
  });
}
