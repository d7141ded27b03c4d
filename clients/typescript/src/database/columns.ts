// Reads the results of the package's statements, whatever the application does to rows.
import { ConfigurationError } from './errors.js';

export type Row = Record<string, unknown>;

const plain = (name: string): string => name.replace(/[\W_]/g, '').toLowerCase();

/** Also finds a column whose case or separators were changed, as by pg-camelcase. Throws if the row lacks it. */
export function column(row: Row | undefined, name: string): unknown {
  if (row?.[name] !== undefined) return row[name];
  const renamed = Object.keys(row ?? {}).find((other) => plain(other) === plain(name));
  if (renamed !== undefined) return row![renamed] ?? null;
  throw new ConfigurationError(
    `a result lacks the column "${name}", because the application's driver changes rows; ` +
      'pass a pool or driver that changes at most the case and the separators of column names',
  );
}

/** A select list. Its columns are text, which neither type parsers nor node-postgres's `binary: true` misread. */
export class Columns {
  readonly sql: string;
  private readonly names: string[];

  /** Maps each column's name to its SQL expression. */
  constructor(readonly expressions: Record<string, string>) {
    this.names = Object.keys(expressions);
    this.sql = this.names.map((name) => `(${expressions[name]})::text AS ${name}`).join(', ');
  }

  and(expressions: Record<string, string>): Columns {
    return new Columns({ ...this.expressions, ...expressions });
  }

  read(row: Row | undefined): Row {
    const result: Row = {};
    for (const name of this.names) result[name] = column(row, name);
    return result;
  }
}
