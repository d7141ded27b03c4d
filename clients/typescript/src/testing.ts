// The entry point pg-idempotency/testing: helpers for an application's tests.
import type { ClientBase } from 'pg';
import { installSql } from './core/install.js';
import { readOptions } from './core/option-rules.js';
import { SCHEMA_ONLY } from './core/options.js';
import { Columns } from './database/columns.js';
import { isTrue } from './database/connection.js';
import { type Database, toDriver } from './database/driver.js';
import { Call, DEFAULT_SCHEMA, identifier, text } from './database/statements.js';

const TABLES = [
  'idempotency_attempt_history',
  'idempotency_record',
  'accepted_message',
  'accepted_position',
  'processed_message',
  'request_result',
];
const FOUND = new Columns({ found: 'to_regclass IS NOT NULL' });

/**
 * Deletes every key and message ID, so use it only on a test database, as the owner of the tables. Contracts and
 * accounts stay. Installs the SQL edition if the schema has neither edition. Commits, unless a transaction is already
 * open.
 */
export async function reset<Tx = ClientBase>(database: Database<Tx>, options?: { schema?: string }): Promise<void> {
  const { schema = DEFAULT_SCHEMA } = readOptions('reset()', options, SCHEMA_ONLY);
  const find = new Call('pg_catalog', 'to_regclass', FOUND, [text(`${identifier(schema)}.idempotency_record`)]);
  await toDriver(database).transaction(async (_, query) => {
    if (!isTrue((await find.run(query)).found)) await query(installSql({ schema }), []);
    for (const table of TABLES) await query(`DELETE FROM ${identifier(schema)}.${table}`, []);
  });
}
