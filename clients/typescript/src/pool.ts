// Makes a module-level pool, and any ORM built on it, join the current request's transaction.
import type { Pool, PoolClient, QueryConfig, QueryResult, Submittable } from 'pg';
import { connect, guard, ignore } from './driver.js';
import { ConfigurationError } from './errors.js';
import { currentTransaction, type RequestTransaction } from './transaction.js';

type Callback = (error: unknown, ...results: unknown[]) => void;

const originals = new WeakMap<Pool, Pool>();

/**
 * Wraps a node-postgres pool. In an idempotent() handler, its queries and transactions run in the request's
 * transaction; elsewhere it behaves like the original. A lost connection no longer terminates the process.
 */
export function transactionalPool(pool: Pool): Pool {
  if (originals.has(pool)) return pool;
  guard(pool);

  async function route<T>(inside: (transaction: RequestTransaction) => T | Promise<T>, outside: () => Promise<T>) {
    const transaction = currentTransaction.getStore();
    if (transaction?.pool === pool) {
      if (transaction.isOpen) return inside(transaction);
      // After a rollback the key is free, so a retry would repeat any work that committed now.
      if (!(await transaction.ended)) throw transaction.closedError();
    }
    // A new connection must not inherit this request's context.
    return currentTransaction.run(undefined, outside);
  }

  const wrapper = override(pool, {
    query: withCallback((config, values) =>
      route(
        (transaction) => transaction.query(pool, config, values),
        () => pool.query(config, values),
      ),
    ),
    connect(callback?: Callback) {
      const connecting = route(joinedClient, () => connect(pool));
      if (!callback) return connecting;
      connecting.then(
        (client) => callback(undefined, client, (error?: Error) => client.release(error)),
        (error) => callback(error, undefined, ignore),
      );
    },
  });
  originals.set(wrapper, pool);
  return wrapper;
}

export function originalPool(wrapper: Pool): Pool {
  const pool = originals.get(wrapper);
  if (!pool) throw new ConfigurationError('pool must be the result of transactionalPool(), and handlers must use it');
  return pool;
}

/** Returns a client whose queries run in the request's transaction, and fail after it has ended. */
export function joinedClient(transaction: RequestTransaction): PoolClient {
  const owner = {};
  const query = withCallback((config, values) => transaction.query(owner, config, values));
  return override(transaction.client, {
    query(...args: unknown[]) {
      const cursor = args[0] as Submittable;
      if (typeof cursor.submit !== 'function') return query(...args);
      transaction.submit(owner, cursor);
      return cursor;
    },
    release: () => transaction.release(owner),
    getTransactionStatus: () => (transaction.inBlock(owner) ? 'T' : 'I'),
  });
}

/** Adds the callback form of `query`. Unlike the driver's, it preserves the caller's asynchronous context. */
function withCallback(query: (config: string | QueryConfig, values?: unknown[]) => Promise<QueryResult>) {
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
