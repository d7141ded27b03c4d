// Presents a request's transaction as a node-postgres pool or client.
import { AsyncLocalStorage } from 'node:async_hooks';
import type { Pool, PoolClient, QueryConfig, QueryResult, Submittable } from 'pg';
import { connect, guard, ignore } from '../driver.js';
import { isControl, type Statement } from './blocks.js';
import type { RequestTransaction } from './request.js';

type Callback = (error: unknown, ...results: unknown[]) => void;

// A process can have several copies of the package: Next.js bundles one for pages and one for route handlers, while the
// application keeps its pool in a global variable. The copies share this state, so that a wrapper works in all of them.
// Increase the version in these names when RequestTransaction's interface changes.
const CONTEXT = Symbol.for('pg-idempotency.v1.context');
const ORIGINAL = Symbol.for('pg-idempotency.v1.original-pool');
const TRANSACTION = Symbol.for('pg-idempotency.v1.transaction');

const shared = globalThis as { [CONTEXT]?: AsyncLocalStorage<RequestTransaction | undefined> };

/** Used only with `transactionalPool`. */
export const currentTransaction = (shared[CONTEXT] ??= new AsyncLocalStorage());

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
  const view: Pool = override(pool, {
    ...poolMethods(pool, () => transaction),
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
    if (!transaction) return withoutContext(outside);
    return transaction.isOpen ? inside(transaction) : whenCommitted(transaction, outside);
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
        async (transaction) => requestClient(transaction, true),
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

async function whenCommitted<T>(transaction: RequestTransaction, work: () => Promise<T>): Promise<T> {
  // After a rollback the key is free, so a retry would repeat any work that committed now.
  if (!(await transaction.ended)) throw transaction.closedError();
  return withoutContext(work);
}

/** Returns a client whose queries run in the request's transaction. The COMMIT waits for a `held` client's release. */
export function requestClient(transaction: RequestTransaction, held: boolean): PoolClient {
  const owner = {};
  if (held) transaction.hold(owner);
  const query = withCallback((statement, values) =>
    transaction.isOpen || held || isControl(statement)
      ? transaction.query(owner, statement, values)
      : whenCommitted(transaction, () => transaction.pool.query(statement, values)),
  );
  return override(transaction.client, {
    query(...args: unknown[]) {
      const cursor = args[0] as Submittable & { callback?: unknown };
      if (typeof cursor.submit !== 'function') return query(...args);
      if (typeof args.at(-1) === 'function') cursor.callback ??= args.at(-1);
      transaction.submit(owner, cursor);
      return cursor;
    },
    release: (destroy?: unknown) => transaction.release(owner, Boolean(destroy)),
    getTransactionStatus: () => (transaction.blocks.open.has(owner) ? 'T' : 'I'),
  });
}

/** Adds the callback form of `query`. Unlike the driver's, it preserves the caller's asynchronous context. */
function withCallback(query: (statement: Statement, values?: unknown[]) => Promise<QueryResult>) {
  return (...args: unknown[]) => {
    const callback = typeof args.at(-1) === 'function' ? (args.pop() as Callback) : undefined;
    const result = query(args[0] as string | QueryConfig, args[1] as unknown[] | undefined);
    if (!callback) return result;
    result.then((value) => callback(undefined, value), callback);
  };
}

/** A proxy keeps `instanceof` working, which ORMs use to recognize a pool. */
function override<T extends object>(target: T, methods: Record<string | symbol, unknown>): T {
  return new Proxy(target, {
    get: (_, name) => (Object.hasOwn(methods, name) ? methods[name] : Reflect.get(target, name)),
  });
}
