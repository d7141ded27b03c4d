// Presents a request's transaction as a node-postgres pool.
import { AsyncLocalStorage } from 'node:async_hooks';
import type { Pool } from 'pg';
import { connect, guard, ignore } from '../connection.js';
import { type Callback, override, sharedClient, whenCommitted, withCallback } from './client.js';
import type { RequestTransaction } from '../../transaction/request-transaction.js';

// A process can have several copies of the package: Next.js bundles one for pages and one for route handlers, while the
// application keeps its pool in a global variable. The copies share this state, so that a wrapper works in all of them.
// Increase the version in these names when RequestTransaction's interface changes.
const CONTEXT = Symbol.for('pg-idempotency.v1.context');
const ORIGINAL = Symbol.for('pg-idempotency.v1.original-pool');
const TRANSACTION = Symbol.for('pg-idempotency.v1.transaction');

const shared = globalThis as { [CONTEXT]?: AsyncLocalStorage<RequestTransaction | undefined> };

/** Used only with `transactionalPool`. */
export const currentTransaction = (shared[CONTEXT] ??= new AsyncLocalStorage());

/** Holds the failed transaction while the application's error handler runs. Its queries then use the pool. */
export const errorHandling = new AsyncLocalStorage<RequestTransaction | null>();

type View = Pool & { [ORIGINAL]?: Pool; [TRANSACTION]?: RequestTransaction };

/**
 * Wraps a node-postgres pool. In the asynchronous context of an idempotent() handler, its queries and transactions run
 * in the request's transaction; elsewhere it behaves like the original. A lost connection no longer terminates the
 * process. A queue that is shared between requests can run a job in another request's context: bind each job with
 * `AsyncResource.bind`, or use a plain pool and `transactionOf`.
 */
export function transactionalPool(pool: Pool): Pool {
  if (originalPool(pool)) return pool;
  guard(pool);
  const find = () => (currentTransaction.getStore()?.pool === pool ? currentTransaction.getStore() : undefined);
  return override(pool, { ...poolMethods(pool, find), [ORIGINAL]: pool });
}

/** Returns the pool that `transactionalPool` has wrapped, or undefined for any other pool. */
export const originalPool = (pool: View): Pool | undefined => pool[ORIGINAL];

/** Whether the queries that are sent through this database object run in a request's open transaction. */
export const isInRequest = (database: object): boolean =>
  ((database as View)[TRANSACTION] ?? currentTransaction.getStore())?.isOpen ?? false;

/** Returns a pool for one request, whose queries run in its transaction if it has one. */
export function requestPool(pool: Pool, transaction?: RequestTransaction): Pool {
  // A library that is set up for one request must not close the application's pool or leave listeners on it.
  const skip = () => view;
  const { query, connect } = poolMethods(pool, () => transaction);
  const view: Pool = override(pool, {
    query,
    connect,
    [TRANSACTION]: transaction,
    on: skip,
    once: skip,
    addListener: skip,
    end: async (callback?: () => void) => callback?.(),
  });
  return view;
}

function poolMethods(pool: Pool, find: () => RequestTransaction | undefined) {
  function route<T>(inside: (transaction: RequestTransaction) => Promise<T>, outside: () => Promise<T>): Promise<T> {
    const transaction = find();
    if (!transaction || errorHandling.getStore() === transaction) return withoutContext(outside);
    return transaction.isOpen ? inside(transaction) : whenCommitted(transaction, () => withoutContext(outside));
  }
  return {
    query: withCallback((statement, values) =>
      route(
        (transaction) => transaction.query(transaction, statement, values),
        () => pool.query(statement, values),
      ),
    ),
    connect(callback?: Callback) {
      const connecting = route(
        async (transaction) => sharedClient(transaction, 'held'),
        () => connect(pool),
      );
      if (!callback) return connecting;
      connecting.then(
        (client) => callback(undefined, client, (error?: Error) => client.release(error)),
        (error) => callback(error, undefined, ignore),
      );
    },
  };
}

/** A new connection must not inherit a request's context. */
const withoutContext = <T>(work: () => T): T =>
  currentTransaction.getStore() ? currentTransaction.run(undefined, work) : work();
