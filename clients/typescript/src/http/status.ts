// What the status of a handler's response does in each mode. No other file compares that status with a number.

interface Rule {
  /**
   * `commit` stores the response with the handler's writes; a thrown 4xx and `rollbackClientErrors` still roll back.
   * `transient` rolls back, unless `keepCommittedWrites` finds writes to keep.
   */
  transaction: 'commit' | 'transient' | 'rollback';
  /** `unsettled` stores nothing, and leaves the outcome unknown. */
  attempt: 'store' | 'unsettled';
}

const [UNAUTHORIZED, REQUEST_TIMEOUT, CONFLICT, TOO_EARLY, TOO_MANY_REQUESTS] = [401, 408, 409, 425, 429];
const [NO_CONTENT, RESET_CONTENT, NOT_MODIFIED] = [204, 205, 304];

/**
 * A status overrides its class. Transaction mode must commit every 2xx and 3xx, because a client takes those as done.
 * In both modes, the operation's contract can list further transient statuses.
 */
const RULES: Record<string, Rule> = {
  '1xx': { transaction: 'rollback', attempt: 'unsettled' },
  '2xx': { transaction: 'commit', attempt: 'store' },
  '3xx': { transaction: 'commit', attempt: 'store' },
  '4xx': { transaction: 'commit', attempt: 'store' },
  [UNAUTHORIZED]: { transaction: 'transient', attempt: 'store' },
  [REQUEST_TIMEOUT]: { transaction: 'transient', attempt: 'unsettled' },
  [CONFLICT]: { transaction: 'transient', attempt: 'store' },
  [TOO_EARLY]: { transaction: 'transient', attempt: 'store' },
  [TOO_MANY_REQUESTS]: { transaction: 'transient', attempt: 'store' },
  '5xx': { transaction: 'rollback', attempt: 'unsettled' },
};

export const ruleFor = (status: number): Rule =>
  RULES[status] ?? RULES[`${Math.floor(status / 100)}xx`] ?? RULES['5xx'];

export const isInterim = (status: number): boolean => status < 200;
export const isError = (status: number): boolean => status >= 400;
export const isServerError = (status: number): boolean => status >= 500;
export const isClientError = (status: number): boolean => isError(status) && !isServerError(status);
/** Includes redirects. */
export const isSuccess = (status: unknown): status is number =>
  typeof status === 'number' && status >= 200 && status < 400;
export const isStorableStatus = (status: number): boolean => Number.isInteger(status) && status >= 200 && status <= 599;
/** Whether Node's own writeHead accepts it. */
export const isValidStatus = (status: number): boolean => status >= 100 && status <= 999;

export const hasLength = (status: number): boolean => status !== NO_CONTENT && status !== NOT_MODIFIED;
export const hasBody = (status: number): boolean => hasLength(status) && status !== RESET_CONTENT;
