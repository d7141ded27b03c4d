// Detects a query that depends on an earlier one's result, such as a generated ID, and so cannot run again.
import type { QueryConfig, QueryResult } from 'pg';
import { type Statement, textOf } from '../database/sql-text/commands.js';

export class GeneratedValues {
  /** Each value as its words, because a later query can have it in another type, or inside a string or its SQL. */
  private readonly values: string[][] = [];

  /** Returns whether the query has used an earlier value. Then notes its result, except text that it has sent. */
  note(statement: Statement, values: unknown[] | undefined, result: QueryResult | QueryResult[]): boolean {
    const sent = new Set(wordsOf([textOf(statement), values ?? (statement as QueryConfig).values]).flat());
    const isSent = (words: string[]) => words.every((word) => sent.has(word));
    const usesEarlier = this.values.some(isSent);
    for (const words of wordsOf([result].flat().map(({ rows }) => rows as unknown))) {
      // A number that equals a parameter may still be a new ID.
      if (words.length && (!isSent(words) || /^\d+$/.test(words.join('')))) this.values.push(words);
    }
    return usesEarlier;
  }
}

function wordsOf(value: unknown): string[][] {
  if (value == null || typeof value === 'boolean') return [];
  const plain: unknown = Buffer.isBuffer(value)
    ? value.toString('hex')
    : ((value as Partial<Date>).toJSON?.() ?? value);
  if (typeof plain === 'object') return Object.values(plain!).flatMap(wordsOf);
  return [(plain as string | number).toString().match(/\$?[\p{L}\d]+/gu) ?? []];
}
