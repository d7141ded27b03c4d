// The statements that the package sends.
import { warn } from '../support/warnings.js';
import type { Step } from './batch.js';
import { column, Columns, type Row } from './columns.js';
import type { Query } from './connection.js';
import { translateCall } from './server-errors.js';

export const DEFAULT_SCHEMA = 'idempotency';
export const STATE = new Columns({ state: 'state' });
export const OUTCOME = STATE.and({ replayed: 'replayed', response: 'response', status: 'http_status' });
/** Makes COMMIT wait until all earlier commits are durable. A standby cannot write the message. */
export const AWAIT_DURABILITY =
  "SELECT pg_catalog.pg_logical_emit_message(true, 'idempotency', '') WHERE NOT pg_catalog.pg_is_in_recovery()";

/** Values are sent as text and cast by the server, so custom driver codecs cannot change them. */
export type Argument = [type: string, value: string | null];

export const text = (value: string): Argument => ['text', value];
export const interval = (ms?: number | null): Argument => ['interval', ms == null ? null : `${ms.toFixed(3)} ms`];
export const integer = (value: number): Argument => ['integer', String(value)];
export const jsonb = (value: unknown): Argument => ['jsonb', JSON.stringify(value ?? null, toJsonMember)];

let hasWarnedOfCollection = false;

function toJsonMember(_name: string, member: unknown): unknown {
  if (typeof member === 'bigint') return String(member);
  // Converting them would turn the retries of stored requests into mismatches.
  if (!hasWarnedOfCollection && (member instanceof Map || member instanceof Set)) {
    hasWarnedOfCollection = true;
    warn(
      'a Map or Set in a request, message or response is stored as {}, so its content is neither compared nor replayed; ' +
        'convert it to an object or array, which changes the request of keys that are already stored',
    );
  }
  return member;
}

export const identifier = (name: string): string => `"${name.replaceAll('"', '""')}"`;

/** A statement that returns one row. `scopeSetting` is as in `Call.run`. */
export interface Statement {
  run(query: Query, scopeSetting?: string): Promise<Row>;
}

const MAY_CALL =
  "SELECT (pg_catalog.has_function_privilege(pg_catalog.to_regproc($1::text), 'EXECUTE') IS TRUE)::text AS allowed";

export class Call implements Statement {
  constructor(
    private readonly schema: string | undefined,
    private readonly name: string,
    private readonly columns: Columns,
    private readonly args: Argument[],
  ) {}

  /** `scopeSetting` is set to the first argument until the transaction ends, which may be with this statement. */
  async run(query: Query, scopeSetting?: string): Promise<Row> {
    return this.read((await this.send(query, scopeSetting))[0]);
  }

  async rows(query: Query): Promise<Row[]> {
    return (await this.send(query)).map((row) => this.read(row));
  }

  private async send(query: Query, scopeSetting?: string): Promise<Row[]> {
    const { text, values } = this.step(scopeSetting);
    try {
      return await query(text, values);
    } catch (error) {
      throw this.translate(error);
    }
  }

  /** Converts a row of this call's statement. */
  read(row: Row): Row {
    return this.columns.read(row);
  }

  /** Converts an error of this call's statement. */
  translate(error: unknown): unknown {
    return translateCall(error, this.schema ?? DEFAULT_SCHEMA, this.name);
  }

  step(scopeSetting?: string): Required<Step> {
    const args = this.args.map(([type], index) => `$${index + 1}::text::${type}`);
    const values = this.args.map(([, value]) => value);
    if (scopeSetting) args[0] = `pg_catalog.set_config($${values.push(scopeSetting)}::text, ${args[0]}, true)`;
    const schema = identifier(this.schema ?? DEFAULT_SCHEMA);
    return { text: `SELECT ${this.columns.sql} FROM ${schema}.${this.name}(${args.join(', ')})`, values };
  }
}

/** Builds the calls for one record. */
export class Key {
  constructor(
    private readonly schema: string | undefined,
    readonly scope: string,
    readonly operation: string,
    readonly key: string,
  ) {}

  call(name: string, columns: Columns, ...args: Argument[]): Call {
    return new Call(this.schema, name, columns, [text(this.scope), text(this.operation), text(this.key), ...args]);
  }

  /** Its column `allowed` says whether the schema has the function, and the role may call it. */
  mayCall(name: string): Statement {
    const values = [`${identifier(this.schema ?? DEFAULT_SCHEMA)}.${name}`];
    return { run: async (query) => ({ allowed: column((await query(MAY_CALL, values))[0], 'allowed') }) };
  }

  reserve(request: unknown, waitTimeoutMs?: number | null, columns = OUTCOME): Call {
    return this.call('reserve_request', columns, jsonb(request), interval(waitTimeoutMs));
  }

  /** With `token`, finishes an attempt. */
  finish(
    result: { response: unknown; httpStatus: number; refused: boolean },
    columns: Columns,
    token?: Argument,
  ): Call {
    const verb = result.refused ? 'refuse' : 'complete';
    const values = [jsonb(result.response), integer(result.httpStatus)];
    if (token) return this.call(`${verb}_attempt`, columns, token, ...values);
    return this.call(`${verb}_request`, columns, ...values);
  }
}
