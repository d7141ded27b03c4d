import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { DEFAULT_SCHEMA } from '../database/statements.js';
import { readOptions } from './option-rules.js';
import { SCHEMA_ONLY } from './options.js';

const read = (name: string) => readFileSync(join(__dirname, '..', name), 'utf8');

/**
 * Returns a single statement, without parameters, that installs or updates the SQL edition in `schema` (default:
 * `idempotency`). It changes nothing if the schema contains the extension or a newer edition, and fails if the
 * extension is too old for this package. The function reads files of the package, so do not call it from bundled code.
 */
export function installSql(options?: { schema?: string }): string {
  const { schema = DEFAULT_SCHEMA } = readOptions('installSql()', options, SCHEMA_ONLY);
  const script = read('install.sql').replace('@schema@', Buffer.from(schema).toString('hex'));
  // In a replacement string, the edition's dollar signs would be patterns.
  return script.replace('@edition@', () => read('idempotency.sql'));
}
