// Recognizes the statements that control a transaction or change a setting.
import type { QueryConfig } from 'pg';
import { tokenize, unquote } from './tokens.js';

export type Statement = string | QueryConfig;

/** A name or value that only the server can compute is undefined. The value '' stands for the default. */
export interface Assignment {
  name?: string;
  value?: string;
  isLocal: boolean;
}

export type Command =
  | { kind: 'begin'; modes: string }
  /** `ends` is any other statement that ends the transaction. */
  | { kind: 'commit' | 'rollback' | 'ends' | 'release' }
  | { kind: 'savepoint' | 'rollback to'; name: string }
  /** `set` does nothing but change settings. */
  | { kind: 'set' | 'query'; assignments: Assignment[] };

const PLAIN_QUERY: Command[] = [{ kind: 'query', assignments: [] }];
// Matches a query that starts with a relevant keyword or a comment, has several statements, or names set_config. Most
// queries do not match, and so are never split into tokens.
const NEEDS_PARSING =
  /^\s*(?:begin|start|commit|end|rollback|abort|prepare|savepoint|release|(?:re)?set|\/\*|--)|;\s*\S|set_config/i;
const ALIASES: Record<string, string> = { authorization: 'session_authorization', schema: 'search_path' };

/** Returns the SQL text of any argument of `query`, or ''. pg-query-stream keeps its text in a cursor. */
export function textOf(statement: Statement | object): string {
  if (typeof statement === 'string') return statement;
  const { text, cursor } = (statement ?? {}) as { text?: unknown; cursor?: object };
  if (typeof text === 'string') return text;
  return cursor ? textOf(cursor) : '';
}

/** Returns one command for each statement of a query, and at least one. */
export function parse(statement: Statement | object, values?: unknown[]): Command[] {
  const text = textOf(statement);
  if (!NEEDS_PARSING.test(text)) return PLAIN_QUERY;
  const parameters = values ?? (statement as QueryConfig).values ?? [];
  const commands = tokenize(text).map((each) => parseControl(each) ?? parseSet(each) ?? parseQuery(each, parameters));
  return commands.length ? commands : PLAIN_QUERY;
}

export const beginsOrEnds = ({ kind }: Command): boolean =>
  kind === 'begin' || kind === 'commit' || kind === 'rollback' || kind === 'ends';

/** Parses a transaction control statement. Returns undefined for any other. */
function parseControl(tokens: string[]): Command | undefined {
  const [verb, second] = tokens;
  const rest = tokens.slice(second === 'work' || second === 'transaction' ? 2 : 1);
  const name = unquote(tokens.at(-1)!);
  switch (verb) {
    case 'begin':
    case 'start':
      // The modes are later inserted into SET TRANSACTION, so they may contain only keywords and commas. Any other
      // BEGIN is a syntax error, so it can be sent as an ordinary query, which the server rejects.
      return rest.every((token) => /^([a-z]+|,)$/.test(token)) ? { kind: 'begin', modes: rest.join(' ') } : undefined;
    case 'commit':
    case 'end':
    case 'rollback':
    case 'abort':
      if (rest[0] === 'to') return { kind: 'rollback to', name };
      // A savepoint does not emulate AND CHAIN or PREPARED. AND NO CHAIN only states the default.
      if (rest.length && rest.join(' ') !== 'and no chain') return { kind: 'ends' };
      return { kind: verb === 'commit' || verb === 'end' ? 'commit' : 'rollback' };
    case 'prepare':
      // PREPARE TRANSACTION takes one string. With more tokens, "transaction" is the name of a prepared statement.
      return second === 'transaction' && rest.length === 1 ? { kind: 'ends' } : undefined;
    case 'savepoint':
      return { kind: verb, name };
    case 'release':
      return { kind: verb };
  }
}

/** Parses SET or RESET. Returns undefined for any other statement. */
function parseSet([verb, ...tokens]: string[]): Command | undefined {
  if (verb !== 'set' && verb !== 'reset') return undefined;
  // Before a dot, "local" or "session" is the prefix of a custom setting's name.
  const isLocal = tokens[0] === 'local' && tokens[1] !== '.';
  while ((tokens[0] === 'local' || tokens[0] === 'session') && tokens[1] !== '.') tokens.shift();
  let name = unquote(tokens.shift() ?? '');
  while (tokens[0] === '.') name += tokens.splice(0, 2).map(unquote).join('');
  if (tokens[0] === 'to' || tokens[0] === '=') tokens.shift();
  const value = tokens[0] === 'default' || tokens[0] === 'none' ? '' : tokens.map(unquote).join('');
  return { kind: 'set', assignments: [{ name: ALIASES[name] ?? name.toLowerCase(), value, isLocal }] };
}

/** Finds the set_config() calls of an ordinary statement. A SELECT that does nothing else counts as `set`. */
function parseQuery(tokens: string[], parameters: unknown[]): Command {
  const assignments: Assignment[] = [];
  const others: string[] = [];
  for (let index = 0; index < tokens.length; index++) {
    if (unquote(tokens[index]) !== 'set_config' || tokens[index + 1] !== '(') {
      others.push(tokens[index]);
      continue;
    }
    const [name, value, isLocal] = argumentsAt(tokens, index + 2).map((each) => constantValue(each, parameters));
    // The change counts as local unless the third argument is recognizably false.
    assignments.push({ name: name?.toLowerCase(), value, isLocal: !/^(f|false|off|no|0)$/i.test(isLocal ?? '') });
    index++;
  }
  const onlySets =
    assignments.length > 0 && others[0] === 'select' && !others.includes('from') && !others.includes('(');
  return { kind: onlySets ? 'set' : 'query', assignments };
}

/** Returns the tokens of each argument of a call. `start` follows the opening parenthesis. */
function argumentsAt(tokens: string[], start: number): string[][] {
  const list: string[][] = [[]];
  for (let index = start, depth = 0; index < tokens.length; index++) {
    const token = tokens[index];
    if (token === '(' || token === '[') depth++;
    else if (token === ')' || token === ']') depth--;
    if (depth < 0) break;
    if (token === ',' && !depth) list.push([]);
    else list.at(-1)!.push(token);
  }
  return list;
}

/** Returns the value of a string, a boolean or a parameter, which may have casts. Otherwise returns undefined. */
function constantValue([token = '', ...rest]: string[], parameters: unknown[]): string | undefined {
  if (token === 'cast' && rest.length === 5 && rest[2] === 'as') return constantValue([rest[1]], parameters);
  if (!/^(::\w+)*$/.test(rest.join(''))) return undefined;
  if (/^('|true$|false$)/.test(token)) return unquote(token);
  const value = token.startsWith('$') ? parameters[Number(token.slice(1)) - 1] : undefined;
  return value === undefined || typeof value === 'object' ? undefined : String(value);
}
