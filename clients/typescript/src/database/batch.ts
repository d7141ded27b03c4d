// Sends several statements with bound values in one round trip, through node-postgres's Submittable interface.
// They share one Sync message, so after an error the server skips the rest.
import type { ClientBase, Connection, FieldDef } from 'pg';
import type { Row } from './columns.js';
import { transactionStatus } from './connection.js';
import { parseOnce, type Typed } from './prepared-statements.js';
import { tokenize } from './sql-text/tokens.js';

export interface Step {
  text: string;
  /** Only a statement with values, even none, gets the columns of its rows. */
  values?: (string | null)[];
  /** The same statement without casts, which is cheaper to parse. The protocol must then declare its types. */
  typed?: Typed;
}

/** In a batch, every column is text or null. */
export interface StepResult {
  command: string;
  rows: Row[];
}

type Callback = (error: unknown, result?: unknown) => void;

/** The class `pg.Query`. */
type Query = new (text: string, callback: Callback) => { text: string; submit(connection: Connection): unknown };

/** Marks a batch for every copy of the package in the process. */
export const BATCH = Symbol.for('pg-idempotency.v1.batch');

const differsOnlyInComments = (a: string, b: string) => a === b || tokenize(a).join() === tokenize(b).join();

// A client with "pipeline: true" accepts only subclasses of its own Query.
const define = (Base: Query) =>
  class Batch extends Base {
    readonly [BATCH] = true;
    /** The unnamed statement. OpenTelemetry replaces a query that has no name with a copy, to add its comment. */
    readonly name = '';
    isSent = false;
    isCancelled = false;
    // Private, so that a wrapper that logs the query does not log the values.
    readonly #steps: Step[];
    readonly #results: StepResult[];
    readonly #prepared?: Set<string>;
    #fields: FieldDef[] = [];
    #rows: Row[] = [];
    #isRewritten = false;

    /** A wrapper of `query` sees the first statement's text. */
    constructor(steps: Step[], results: StepResult[], prepared: Set<string> | undefined, callback: Callback) {
      super(steps[0].text, callback);
      this.#steps = steps;
      this.#results = results;
      this.#prepared = prepared;
    }

    /** Writes the protocol messages of all statements, and one Sync. node-postgres calls it when the client is free. */
    submit(connection: Connection): unknown {
      if (this.isCancelled) return new Error('the statements were sent separately');
      this.isSent = true;
      // A wrapper may have added statements to BEGIN, or replaced it with SAVEPOINT. It must then see COMMIT too.
      const [{ text: first }] = this.#steps;
      this.#isRewritten = first.startsWith('BEGIN') && !differsOnlyInComments(first, this.text);
      if (this.#isRewritten) return super.submit(connection);
      connection.stream.cork?.();
      for (const step of this.#steps) {
        const { typed, values } = step;
        if (!typed) connection.parse({ name: '', text: step.text, types: [] }, true);
        connection.bind({ statement: typed && parseOnce(connection, typed, this.#prepared), values }, true);
        if (values) connection.describe({ type: 'P' }, true);
        connection.execute(null, true);
      }
      connection.sync();
      connection.stream.uncork?.();
    }

    // The driver's result objects would be the most expensive part of a batch.
    handleRowDescription({ fields }: { fields: FieldDef[] }): void {
      this.#fields = fields;
    }

    handleDataRow({ fields: values }: { fields: (string | null)[] }): void {
      const row: Row = {};
      this.#fields.forEach(({ name }, index) => (row[name] = values[index]));
      this.#rows.push(row);
    }

    handleCommandComplete({ text }: { text: string }): void {
      // All statements of a rewritten BEGIN count as one step.
      if (this.#isRewritten) this.#results.length = 0;
      this.#results.push({ command: text.split(' ', 1)[0], rows: this.#rows });
      this.#fields = [];
      this.#rows = [];
    }
  };

const classes = new WeakMap<Query, ReturnType<typeof define>>();

const queryClass = (client: ClientBase) => (client.constructor as { Query?: Query } | undefined)?.Query;

/**
 * Whether the client can run a batch. False for pg-native, which leaves the protocol to libpq, and inside a test's
 * transaction, whose wrapper of `query` must see BEGIN and COMMIT as strings.
 */
export const acceptsBatches = (client: ClientBase): boolean =>
  typeof queryClass(client)?.prototype?.handleCommandComplete === 'function' && transactionStatus(client) !== 'T';

/**
 * Whether all values are strings or null, as a batch requires. A JavaScript caller may pass a number or bytes as a key,
 * and only the driver's own queries convert those.
 */
export const isText = ({ values = [] }: Step): boolean =>
  values.every((value) => value === null || typeof value === 'string');

/**
 * Passes the statements to `query`, the method of a client that `acceptsBatches`, and adds each result to `results` when
 * the server confirms it. A wrapper of `query` may not pass the batch on; then at most the first statement has run.
 * With `prepared`, the typed statements are named.
 */
export function sendBatch(
  client: ClientBase,
  query: (batch: never) => unknown,
  steps: Step[],
  results: StepResult[],
  prepared?: Set<string>,
): Promise<void> {
  const base = queryClass(client)!;
  if (!classes.has(base)) classes.set(base, define(base));
  return new Promise((resolve, reject) => {
    /** Handles a wrapper that has finished without submitting the batch. The caller sends the remaining steps. */
    const cancelUnlessSent = (result?: unknown) => {
      if (batch.isSent || batch.isCancelled) return;
      batch.isCancelled = true;
      if ((result as StepResult | undefined)?.command) results.push(result as StepResult);
      resolve();
    };
    const batch = new (classes.get(base)!)(steps, results, prepared, (error, result) => {
      if (error) prepared?.clear();
      if (!batch.isSent) cancelUnlessSent(result);
      else if (error) reject(error);
      else resolve();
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
