// Sets contracts, including how long keys are kept, and deletes the keys that have expired.
import type { ClientBase, Pool } from 'pg';
import { Columns } from '../database/columns.js';
import { type Database, toDriver } from '../database/driver.js';
import { InvalidArgumentError } from '../database/errors.js';
import { isPrisma, type PrismaClientLike, prismaQuery } from '../database/prisma.js';
import { translateCall } from '../database/server-errors.js';
import { responseJson } from '../database/json.js';
import { Call, DEFAULT_SCHEMA, identifier, interval, jsonb, text } from '../database/statements.js';
import { numeric, readOptions, readValue, type Rules, when } from './option-rules.js';
import { SCHEMA_ONLY } from './options.js';

/** The settings of a contract, with their names in the database. `null` restores a setting's default. */
export interface ContractSettings {
  /** How long keys are kept, such as `'7 days'`. Default: indefinitely. */
  retention?: string | null;
  /**
   * If false, nobody will look for the outcome of a failed attempt: its retries get a final 500, and its key expires
   * after the retention. Leave it true for payments. Default: true.
   */
  reconcile?: boolean | null;
  /** Whether a retry may run a failed attempt again. Default: false. */
  repeatable?: boolean | null;
  /** Any other setting, such as `transient_statuses: [423]`. An interval is a string with a unit. */
  [setting: string]: unknown;
}

const INTERVALS = ['retention', 'tombstone_retention', 'retry_window', 'lease', 'repeatable_for', 'wait_timeout'];
/** The database reads a number without a unit as seconds, and drivers do not show its warning. */
const INTERVAL = when("an interval with a unit, such as '7 days' or '30 seconds'", (value) => !(Number(value) > 0));

/**
 * Creates an operation's contract, or changes the named settings of an existing one. Call it in a migration, as the
 * owner of the tables. Throws `InvalidArgumentError` for an unknown setting or an invalid value, and `TypeError` for
 * `undefined`. Turning `reconcile` off fails while an attempt needs a verdict. Warnings are not thrown; look for them
 * in the server's log. Commits, unless a transaction is already open.
 */
export async function configureOperation<Tx = ClientBase>(
  database: Database<Tx>,
  operation: string,
  settings: ContractSettings,
  options?: { schema?: string },
): Promise<void> {
  const { schema } = readOptions('configureOperation()', options, SCHEMA_ONLY, InvalidArgumentError);
  for (const [name, value] of Object.entries(settings)) {
    // JSON would omit it, so a missing environment variable would go unnoticed.
    if (value === undefined) throw new TypeError(`${name} is undefined; omit it, or pass null to restore its default`);
    if (INTERVALS.includes(name)) readValue(name, value, INTERVAL, InvalidArgumentError);
  }
  const call = new Call(schema, 'configure_operation', new Columns({ done: '1' }), [
    text(operation),
    jsonb(settings, responseJson),
  ]);
  await toDriver(database).transaction((_, query) => call.run(query));
}

/**
 * Sets an operation's retention, such as `'7 days'`; `null` keeps its keys indefinitely. The adapters' default operation
 * is `http:v1`. Throws `InvalidArgumentError` for an invalid interval, or for a number without a unit. Commits,
 * unless a transaction is already open.
 */
export async function setRetention<Tx = ClientBase>(
  database: Database<Tx>,
  operation: string,
  retention: string | null,
  options?: { schema?: string },
): Promise<void> {
  const { schema } = readOptions('setRetention()', options, SCHEMA_ONLY, InvalidArgumentError);
  if (retention !== null && typeof retention !== 'string') {
    throw new TypeError("retention must be an interval such as '7 days', or null");
  }
  await configureOperation(database, operation, { retention }, { schema });
}

/** The options of `purge`. */
export interface PurgeOptions {
  /** The number of records per transaction. Default: 10,000. */
  batchSize?: number;
  /** The most records to delete in this call. Default: no limit. */
  maxRows?: number;
  /** The milliseconds after which no further batch starts. Default: no limit. */
  timeLimitMs?: number;
  /** The schema of the extension or the SQL edition. Default: `idempotency`. */
  schema?: string;
}

const count = (max: number) => numeric(`an integer from 1 to ${max}`, (n) => Number.isInteger(n) && n >= 1 && n <= max);
const PURGE_RULES: Rules<PurgeOptions> = {
  ...SCHEMA_ONLY,
  batchSize: count(2 ** 31 - 1),
  maxRows: count(Number.MAX_SAFE_INTEGER),
  timeLimitMs: numeric('a positive number of milliseconds', (ms) => ms > 0 && ms <= Number.MAX_SAFE_INTEGER),
};

/** Deletes the records whose retention has ended. It commits after each batch, so it cannot run in a transaction. */
export async function purge(
  database: Pool | ClientBase | PrismaClientLike<unknown>,
  options?: PurgeOptions,
): Promise<void> {
  const checked = readOptions('purge()', options, PURGE_RULES, InvalidArgumentError);
  const { batchSize = 10_000, maxRows, timeLimitMs, schema = DEFAULT_SCHEMA } = checked;
  if (!isPrisma(database) && typeof database?.query !== 'function') {
    throw new TypeError('database must be a node-postgres pool or client, or a Prisma client');
  }
  const statement = `CALL ${identifier(schema)}.purge_idempotency($1::text::integer, $2::text::bigint, $3::text::interval)`;
  const values = [String(batchSize), maxRows ? String(maxRows) : null, interval(timeLimitMs)[1]];
  try {
    await (isPrisma(database) ? prismaQuery(database)(statement, values) : database.query(statement, values));
  } catch (error) {
    throw translateCall(error, schema, 'purge_idempotency');
  }
}
