// What a query reads, writes and locks, as far as its text shows. Views, triggers and functions are opaque.
import { tokenize, unquote } from './tokens.js';

export interface Access {
  /** Whether it has an INSERT, UPDATE, DELETE, MERGE, TRUNCATE or COPY FROM. */
  writes: boolean;
  /** Whether it takes a lock that makes a similar statement of another transaction wait. */
  locks: boolean;
  /** The tables that it names, without their schemas. */
  tables: string[];
  /** The same without the target of a plain INSERT. */
  reads: string[];
}

/** Stands for every lock that a function such as pg_advisory_xact_lock takes. */
export const FUNCTION_LOCK = 'an advisory lock';
const BEFORE_TABLE = new Set(['from', 'join', 'using', 'into', 'update', 'lock', 'truncate']);
/**
 * UPDATE is a command at the start of a statement or after one of these tokens, as in WITH or EXPLAIN. Elsewhere, the
 * word is a name, or part of a constraint, trigger or privilege.
 */
const BEFORE_UPDATE = new Set(['(', ')', 'analyze', 'verbose']);
const AFTER_TABLES = new Set(['select', 'where', 'set', 'values', 'group', 'order', 'limit', 'for', 'returning']);
/** Statements that can write without a command tag that shows it, including any that appears to call a function. */
export const MAY_WRITE_UNTAGGED = /^\s*(?:call|do|with|copy|truncate)\b|[\w"]\s*\(/i;
const SESSION_LOCK = /^"?pg_(try_)?advisory_lock(_shared)?"?$/;
const SESSION_UNLOCK = /^"?pg_advisory_unlock(_shared|_all)?"?$/;

const TAGGED_WRITES = new Set(['insert', 'update', 'delete', 'merge']);
/** Commands that write nothing, unless they contain a writing command or call a function. */
const HARMLESS = new Set(
  `select with values table ( declare fetch move close show copy lock set reset begin start commit end rollback abort
  savepoint release`.split(/\s+/),
);
/** Words that a parenthesis can follow in a query that calls no function of the application. */
const NOT_CALLS = new Set(
  `select from where and or not in exists any all as on using join lateral values over filter by having when then else
  case union intersect except distinct between like ilike limit offset array row cast coalesce nullif greatest least
  count sum min max avg lower upper length now extract varchar numeric timestamp date_trunc array_agg string_agg
  row_number nextval current_setting set_config materialized unnest generate_series abs round concat substring trim
  to_char bool_and bool_or to_json to_jsonb json_agg jsonb_agg json_build_array json_build_object jsonb_build_object
  row_to_json hashtext pg_advisory_xact_lock pg_try_advisory_xact_lock`.split(/\s+/),
);

/** Like `MAY_WRITE_UNTAGGED`, but not misled by keywords, strings or built-in functions. Too slow for every query. */
export const mayWriteUntagged = (text: string): boolean =>
  tokenize(text).some((tokens) => !TAGGED_WRITES.has(tokens[0]) && statementMayWrite(tokens));

function statementMayWrite(tokens: string[]): boolean {
  if (!HARMLESS.has(tokens[0])) return tokens[0] !== 'prepare' || tokens.includes('as');
  return tokens.includes('into') || tokens.some(isCall) || scan([tokens]).writes;
}

function isCall(token: string, index: number, tokens: string[]): boolean {
  if (tokens[index + 1] !== '(' || !/^[a-z_"\x80-\uffff]/.test(token) || tokens[index - 1] === 'as') return false;
  return !NOT_CALLS.has(token) || (tokens[index - 1] === '.' && tokens[index - 2] !== 'pg_catalog');
}

/** Whether a query takes a session-level advisory lock. Most queries are not split into tokens. */
export const takesSessionLock = (text: string): boolean => /advisory_lock/i.test(text) && calls(text, SESSION_LOCK);

export const releasesSessionLock = (text: string): boolean =>
  /advisory_unlock/i.test(text) && calls(text, SESSION_UNLOCK);

const calls = (text: string, name: RegExp): boolean =>
  tokenize(text).some((tokens) => tokens.some((token, index) => name.test(token) && tokens[index + 1] === '('));

/** Scans the tokens of a query for writes, locks and table names. It is a heuristic, and does not parse the SQL. */
export const accessOf = (text: string): Access => scan(tokenize(text));

function scan(statements: string[][]): Access {
  const access: Access = { writes: false, locks: false, tables: [], reads: [] };
  for (const tokens of statements) {
    let clause = ''; // The keyword that began the current list of tables, or '' outside such a list.
    /** Adds the table name that starts at this token, without TABLE, ONLY and its schema. */
    const addTableAt = (index: number) => {
      while (tokens[index] === 'table' || tokens[index] === 'only') index++;
      while (tokens[index + 1] === '.') index += 2;
      if (!tokens[index] || tokens[index] === '(') return;
      access.tables.push(unquote(tokens[index]));
      if (clause !== 'into' || access.locks) access.reads.push(unquote(tokens[index]));
    };
    for (const [index, token] of tokens.entries()) {
      const [previous, next] = [tokens[index - 1], tokens[index + 1]];
      if (previous === '.' && next !== '(') continue; // A qualified name is no keyword, but may be a function.
      if ((token === 'update' || token === 'share') && ['for', 'key', 'do'].includes(previous)) {
        // FOR UPDATE, FOR SHARE, their KEY variants, or ON CONFLICT DO UPDATE.
        access.locks = true;
      } else if (next === '(' && /(^|_)lock(_|$)/.test(token)) {
        // A function with the word "lock" in its name, such as pg_advisory_xact_lock.
        access.locks = true;
        access.tables.push(FUNCTION_LOCK);
      } else if (token === 'lock' || token === 'truncate' || token === 'copy') {
        if (index) continue; // These words can also be names.
        access.locks ||= token !== 'copy';
        access.writes ||= token === 'truncate' || (token === 'copy' && !tokens.includes('to'));
        clause = token;
        addTableAt(1);
      } else {
        const isUpdate = token === 'update' && (!index || BEFORE_UPDATE.has(previous)) && next !== ')';
        const changes = isUpdate || (token === 'delete' && next === 'from');
        access.locks ||= changes || (token === 'merge' && next === 'into');
        access.writes ||= changes || (next === 'into' && (token === 'insert' || token === 'merge'));
        if (BEFORE_TABLE.has(token)) clause = token;
        else if (AFTER_TABLES.has(token)) clause = '';
        if (BEFORE_TABLE.has(token) || (token === ',' && clause && clause !== 'into')) addTableAt(index + 1);
      }
    }
  }
  return access;
}
