// What a callback returns, and what its caller gets.
import type { Row } from '../database/columns.js';
import { isTrue } from '../database/connection.js';
import { InProgressError, OutcomeUnknownError } from '../database/errors.js';
import { shareClass } from '../support/copies.js';
import { FLAG, type Rule, readOptions } from './option-rules.js';

// The provider may already have acted, so nothing is rejected here. The database checks the status.
const RULES: Record<'httpStatus' | 'refused', Rule> = {
  httpStatus: { expected: 'a status', read: (value) => value },
  refused: FLAG,
};

/** Return this instead of a plain response to set the status (100 to 599) or to store a refusal. */
export class Result<T> {
  readonly httpStatus: number;
  readonly refused: boolean;

  constructor(
    readonly response: T,
    options?: { httpStatus?: number; refused?: boolean },
  ) {
    const { httpStatus = 200, refused = false } = readOptions('Result', options, RULES);
    this.httpStatus = httpStatus;
    this.refused = refused;
  }
}

// A copy of release 0.13.0 or earlier does not mark its class, and its refusal must not be stored as a success.
shareClass(Result, 'result', (value) => {
  const name = (Object.getPrototypeOf(value) as object | null)?.constructor?.name;
  return name === 'Result' && Object.keys(value).sort().join() === 'httpStatus,refused,response';
});

/** A finished request. `response` is decoded from JSON, on the first call as well as on a replay. */
export interface Outcome<T> {
  state: 'completed' | 'refused';
  replayed: boolean;
  response: T;
  httpStatus: number;
}

export function toResult<T>(value: T | Result<T>): Result<T> {
  return value instanceof Result ? value : new Result(value);
}

export function toOutcome<T>(row: Row): Outcome<T> {
  return {
    state: row.state as Outcome<T>['state'],
    replayed: isTrue(row.replayed),
    response: JSON.parse((row.response as string | null) ?? 'null') as T,
    httpStatus: Number(row.status),
  };
}

export const isFinished = ({ state }: Row): boolean => state === 'completed' || state === 'refused';

/** The error for the row of an attempt that has neither been acquired nor finished. */
export function unfinishedError({ state, retry_after_ms: ms }: Row): Error {
  if (state !== 'in_progress') {
    return new OutcomeUnknownError('the outcome of the request with this idempotency key is not known yet');
  }
  const retryAfterMs = ms == null ? undefined : Math.max(0, Math.ceil(Number(ms)));
  return Object.assign(new InProgressError('a request with this idempotency key is in progress'), { retryAfterMs });
}
