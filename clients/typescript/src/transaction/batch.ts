// Sends several statements with bound values in one round trip, through node-postgres's Submittable interface.
// They share one Sync message, so after an error the server skips the rest.
import type { ClientBase, Connection, QueryResult } from 'pg';

export interface Step {
  text: string;
  values?: (string | null)[];
}

/** `completed` is the number of statements that the server has confirmed. */
export interface Progress {
  completed: number;
}

type Callback = (error: unknown, results?: QueryResult | QueryResult[]) => void;

/** The class `pg.Query`. */
type Query = new (
  text: string,
  callback: Callback,
) => {
  text: string;
  submit(connection: Connection): unknown;
  handleCommandComplete(message: unknown, connection: Connection): void;
};

/** Marks a batch for every copy of the package in the process. */
export const BATCH = Symbol.for('pg-idempotency.v1.batch');

// A client with "pipeline: true" accepts only subclasses of its own Query.
const define = (Base: Query) =>
  class Batch extends Base {
    readonly [BATCH] = true;
    isSent = false;
    isCancelled = false;
    // Private, so that a wrapper that logs the query does not log the values.
    readonly #steps: Step[];
    readonly #progress: Progress;

    /** A wrapper of `query` sees the first statement's text. If it replaces that, only its replacement is sent. */
    constructor(steps: Step[], progress: Progress, callback: Callback) {
      super(steps[0].text, callback);
      this.#steps = steps;
      this.#progress = progress;
    }

    submit(connection: Connection): unknown {
      if (this.isCancelled) return new Error('the statements were sent separately');
      if (!this.text.includes(this.#steps[0].text)) return super.submit(connection);
      this.isSent = true;
      connection.stream.cork?.();
      for (const { text, values } of this.#steps) {
        connection.parse({ name: '', text, types: [] }, true);
        connection.bind({ values }, true);
        connection.describe({ type: 'P' }, true);
        connection.execute(null, true);
      }
      connection.sync();
      connection.stream.uncork?.();
    }

    handleCommandComplete(message: unknown, connection: Connection): void {
      if (this.isSent) this.#progress.completed++;
      super.handleCommandComplete(message, connection);
    }
  };

const classes = new WeakMap<Query, ReturnType<typeof define>>();

const queryClass = (client: ClientBase) => (client.constructor as { Query?: Query } | undefined)?.Query;

/** False for pg-native, which leaves the protocol to libpq. */
export const acceptsBatches = (client: ClientBase): boolean =>
  typeof queryClass(client)?.prototype?.handleCommandComplete === 'function';

/** A JavaScript caller may pass a number or bytes as a key, and only the driver's own queries convert those. */
export const isText = ({ values = [] }: Step): boolean =>
  values.every((value) => value === null || typeof value === 'string');

/**
 * Passes at least two statements to `query`, the method of a client that `acceptsBatches`, and returns the results of
 * those that ran. A wrapper of `query` may not pass the batch on; then at most the first statement has run.
 */
export function sendBatch(
  client: ClientBase,
  query: (batch: never) => unknown,
  steps: Step[],
  progress: Progress,
): Promise<QueryResult[]> {
  const base = queryClass(client)!;
  if (!classes.has(base)) classes.set(base, define(base));
  return new Promise((resolve, reject) => {
    const cancelUnlessSent = (result?: unknown) => {
      if (batch.isSent) return;
      batch.isCancelled = true;
      resolve((result as QueryResult | undefined)?.command ? [result as QueryResult] : []);
    };
    const batch = new (classes.get(base)!)(steps, progress, (error, results) => {
      if (!batch.isSent) cancelUnlessSent(results);
      else if (error) reject(error);
      else resolve(results as QueryResult[]);
    });
    // The driver returns the batch. A wrapper that expects a promise instead may fail, although the batch is running.
    try {
      const returned = query(batch as never);
      if (returned === batch) return;
      Promise.resolve(returned).then(
        (result) => result && result !== batch && cancelUnlessSent(result),
        () => cancelUnlessSent(),
      );
    } catch {
      cancelUnlessSent();
    }
  });
}
