// Splits SQL text into statements and tokens, by PostgreSQL's lexical rules.

const WORD = String.raw`[a-z_\x80-\uffff][\w\x80-\uffff]*`;
const TOKEN = new RegExp(
  [
    String.raw`(\s+|--[^\n\r]*)`, // White space or a line comment; the only capturing group.
    String.raw`/\*`, // The start of a block comment.
    `e'`, // The start of a string with backslash escapes.
    String.raw`\$(?:${WORD})?\$`, // A dollar quote: $$ or $tag$.
    String.raw`\$?\d+`, // Digits, or a parameter.
    String.raw`${WORD}[\w$\x80-\uffff]*`, // A keyword or an unquoted identifier.
    '[^]', // Any other character, including an opening quote.
  ].join('|'),
  'iy',
);

/** Returns the tokens of each statement that is not empty. Words are in lower case, and strings begin with `'`. */
export function tokenize(text: string): string[][] {
  const statements: string[][] = [];
  let tokens: string[] = [];
  let depth = 0; // Within a function's BEGIN ATOMIC ... END, a semicolon does not end the statement.
  for (let index = 0; index < text.length;) {
    TOKEN.lastIndex = index;
    const [match, space] = TOKEN.exec(text)!;
    index += match.length;
    if (space) continue;
    if (match === '/*') {
      index = endOfComment(text, index);
    } else if (/^\$.*\$$/.test(match)) {
      // A dollar-quoted string, which ends at the same delimiter.
      const end = text.indexOf(match, index);
      tokens.push(`'${text.slice(index, end < 0 ? undefined : end)}'`);
      index = end < 0 ? text.length : end + match.length;
    } else if (/^(e?'|")/i.test(match)) {
      const start = index - 1;
      index = endOfQuoted(text, start, match.length > 1);
      tokens.push(text.slice(start, index));
    } else if (match === ';' && !depth) {
      if (tokens.length) statements.push(tokens);
      tokens = [];
    } else {
      const word = match.toLowerCase();
      const opensFunctionBody = !depth && word === 'atomic' && tokens[0] === 'create' && tokens.at(-1) === 'begin';
      // Inside the body, CASE is counted because it has an END too.
      if (opensFunctionBody || (depth && word === 'case')) depth++;
      else if (depth && word === 'end') depth--;
      tokens.push(word);
    }
  }
  return tokens.length ? [...statements, tokens] : statements;
}

/**
 * Returns the position after the quoted token that begins at `start`, in which a doubled quote is an escape. A regular
 * expression for the whole token would overflow its stack after some million escapes.
 */
function endOfQuoted(text: string, start: number, hasEscapes: boolean): number {
  for (let index = start + 1; index < text.length; index++) {
    if (hasEscapes && text[index] === '\\') index++;
    else if (text[index] === text[start] && text[++index] !== text[start]) return index;
  }
  return text.length;
}

/** Returns the position after a block comment, which may contain nested ones. `start` follows its opening. */
function endOfComment(text: string, start: number): number {
  const delimiters = /\/\*|\*\//g;
  delimiters.lastIndex = start;
  for (let depth = 1; depth;) {
    const match = delimiters.exec(text);
    if (!match) return text.length;
    depth += match[0] === '/*' ? 1 : -1;
  }
  return delimiters.lastIndex;
}

/** Removes the quotation marks of a string or an identifier. */
export const unquote = (token: string): string => (/^['"]/.test(token) ? token.slice(1, -1) : token);
