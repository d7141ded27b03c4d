// Lets an operator reconcile one unknown attempt.
import { types } from 'node:util';
import type { ClientBase } from 'pg';
import { readOptions, type Rules, when } from '../core/option-rules.js';
import { SCHEMA_ONLY } from '../core/options.js';
import { type Database, toDriver } from '../database/driver.js';
import { InvalidArgumentError } from '../database/errors.js';
import { toName } from '../database/names.js';
import { type Argument, integer, jsonb, Key, STATE, text } from '../database/statements.js';
import { OPERATION } from '../http/option-rules.js';
import { DEFAULTS } from '../http/options.js';
import { HEADER_NAME, toList } from '../http/response.js';
import { hasBody, isStorableStatus } from '../http/status.js';
import { fromStored, toStored } from '../http/stored.js';

/** Pass this to `resolveAttempt`, or return it from `decide`, if the handler had no effect: the next retry runs it again. */
export const RUN_AGAIN: unique symbol = Symbol.for('pg-idempotency.run-again');

/** The response that retries get. */
export interface Resolution {
  /** From 200 to 599. */
  status: number;
  /** Values are printable ISO 8859-1 text. Default: none. */
  headers?: Record<string, string | string[]> | Iterable<[string, string]>;
  /** A string is encoded as UTF-8. Default: empty. */
  body?: string | Uint8Array;
}

/** The options of `resolveAttempt`. */
export interface ResolveOptions {
  /** The evidence for the verdict. It is kept in the attempt's history. */
  note: string;
  /** The route's operation. Default: `http:v1`. */
  operation?: string;
  /** The schema of the extension or the SQL edition. Default: `idempotency`. */
  schema?: string;
}

const RULES: Rules<ResolveOptions> = {
  ...SCHEMA_ONLY,
  note: { ...when('a string with the evidence for the verdict', (note) => note != null), isRequired: true },
  operation: OPERATION,
};

/**
 * Reconciles an unknown attempt, by recording an operator's verdict. The role needs `operate` access. Commits, unless a
 * transaction is already open.
 *
 * The verdict applies at once, even to a run that began after your check. So pass `RUN_AGAIN` or a failure only if the
 * handler has stopped, and the provider did nothing and can no longer act. An empty search result is no proof. To
 * detect a later run, use the SQL function `reconcile_attempt` with `expected_token`.
 *
 * Throws `InvalidArgumentError` for a response that could not be replayed, and `WrongStateError` if the attempt is
 * in progress or finished, or if no attempt has this scope, operation and key.
 */
export async function resolveAttempt<Tx = ClientBase>(
  database: Database<Tx>,
  scope: string,
  key: string,
  response: Resolution | typeof RUN_AGAIN,
  options: ResolveOptions,
): Promise<void> {
  options = readOptions('resolveAttempt()', options, RULES, InvalidArgumentError);
  const { note, operation = DEFAULTS.operation, schema } = options;
  const args =
    response === RUN_AGAIN ? [text('retry'), text(note)] : [text('completed'), text(note), ...toArguments(response)];
  const record = new Key(schema, toName('scope', scope), operation, toName('key', key));
  const call = record.call('reconcile_attempt', STATE, ...args);
  await toDriver(database).transaction((_, query) => call.run(query));
}

/** Validates a response, which cannot be corrected once stored, and returns its stored form and status for SQL. */
export function toArguments({ status, headers = {}, body = '' }: Resolution): Argument[] {
  if (!isStorableStatus(status)) {
    throw new InvalidArgumentError('response.status must be an integer from 200 to 599');
  }
  if (typeof body !== 'string' && !types.isUint8Array(body)) {
    throw new InvalidArgumentError(
      'response.body must be a string or a Uint8Array; use JSON.stringify() for an object',
    );
  }
  if (body.length && !hasBody(status))
    throw new InvalidArgumentError(`response.body must be empty for status ${status}`);
  const list = toList(Symbol.iterator in headers ? [...headers] : headers);
  const stored = toStored({ status, headers: list, body: Buffer.from(body as Uint8Array) });
  if (!list.every(([name]) => HEADER_NAME.test(name)) || !fromStored(status, stored)) {
    throw new InvalidArgumentError('response.headers must have valid names, and values of printable ISO 8859-1 text');
  }
  return [jsonb(stored), integer(status)];
}
