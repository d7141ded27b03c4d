// The Parse messages of the package's calls: their parameters' types, and the names of `preparedStatements`.
import { createHash } from 'node:crypto';
import type { ClientBase, Connection } from 'pg';
import { withEntry } from '../support/troubleshooting.js';
import { UnavailableError } from './errors.js';
import { sqlstate } from './server-errors.js';

/** A statement whose parameters' types are declared in the protocol, by their OIDs. */
export interface Typed {
  text: string;
  types: number[];
}

const INVALID_STATEMENT_NAME = '26000';
const LOST = withEntry(
  'the connection has lost a prepared statement, so the request was rolled back; ' +
    'turn off preparedStatements, or set max_prepared_statements in PgBouncer',
  'a-route-is-not-set-up',
);

const names = new Map<string, string>();
const byClient = new WeakMap<ClientBase, Set<string>>();

/** The names that the client's session is believed to have. Clear it after any error, which may have skipped a Parse. */
export function preparedOn(client: ClientBase): Set<string> {
  if (!byClient.has(client)) byClient.set(client, new Set());
  return byClient.get(client)!;
}

/** Derives a name from the statement's hash, so that one left by a pooler or another package copy means the same. */
function nameOf({ text, types }: Typed): string {
  const key = `${types} ${text}`;
  if (!names.has(key)) names.set(key, `pg_idempotency_${createHash('sha256').update(key).digest('hex').slice(0, 32)}`);
  return names.get(key)!;
}

/** Sends Parse unless `prepared` has the statement, and returns its name. Without `prepared`, it is unnamed (''). */
export function parseOnce(connection: Connection, statement: Typed, prepared?: Set<string>): string {
  const name = prepared ? nameOf(statement) : '';
  if (prepared?.has(name)) return name;
  // Parse fails if the name exists, while Close succeeds either way.
  if (prepared?.add(name)) connection.close({ type: 'S', name }, true);
  // The type declarations of node-postgres expect strings, but it sends OIDs.
  connection.parse({ name, text: statement.text, types: statement.types as never }, true);
  return name;
}

/** Whether a prepared statement is missing, because the session was reset or a pooler has switched to another one. */
export const isLostStatement = (error: unknown): boolean => sqlstate(error) === INVALID_STATEMENT_NAME;

export const lostStatementError = (cause: unknown): Error => new UnavailableError(LOST, { cause });

const typedForms = new Map<string, Typed>();
const declaring = new WeakSet<Connection>();

/**
 * Makes the client send the statement without casts, outside a batch. Only the Parse message is replaced, so a wrapper
 * of `query` sees an ordinary query. One that changes the text keeps the casts, as does pg-native.
 */
export function declareTypes(client: ClientBase, statement: { text: string; typed: Typed }): ClientBase {
  const { connection } = client as { connection?: Connection };
  const { text } = statement;
  if (!typedForms.has(text)) typedForms.set(text, statement.typed);
  if (typeof connection?.parse !== 'function' || declaring.has(connection)) return client;
  declaring.add(connection);
  const parse = connection.parse.bind(connection);
  // eslint-disable-next-line no-restricted-syntax -- Once per connection.
  connection.parse = (message, more) => parse({ ...message, ...typedForms.get(message.text) } as never, more);
  return client;
}
