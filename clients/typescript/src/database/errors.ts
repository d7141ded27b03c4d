// One class per error reason.

/** Base class. If the database reported the error, the driver's error is `cause`. */
export class IdempotencyError extends Error {
  override readonly name: string = this.constructor.name;
  /** The error's stable name, which error responses contain as `error.code`. */
  readonly reason: string = 'idempotency_error';
  /** The status of the error response that the adapters send. */
  readonly httpStatus: number = 500;
  /** From `attempt`: the callback's result, if it could not be stored. Not enumerable, so that logs omit it. */
  declare readonly response?: unknown;
}

/** An argument is missing, malformed, too long or out of range. */
export class InvalidArgumentError extends IdempotencyError {
  override readonly reason = 'idempotency_invalid_argument';
  override readonly httpStatus = 400;
}

/** The key was used for a different request. */
export class RequestMismatchError extends IdempotencyError {
  override readonly reason = 'idempotency_request_mismatch';
  override readonly httpStatus = 422;
}

/** The key was canceled. */
export class AbandonedError extends IdempotencyError {
  override readonly reason = 'idempotency_abandoned';
  override readonly httpStatus = 410;
}

/** The key was used or abandoned, and no response is stored. */
export class GoneError extends IdempotencyError {
  override readonly reason = 'idempotency_gone';
  override readonly httpStatus = 410;
}

/** Another transaction or attempt holds the key. Retry later with the same key. */
export class InProgressError extends IdempotencyError {
  override readonly reason = 'idempotency_in_progress';
  override readonly httpStatus = 409;
  /** From `attempt`: the milliseconds until the worker's lease ends, unless it is renewed. Undefined if unknown. */
  readonly retryAfterMs?: number;
}

/** Another worker has taken over. Or a failover has lost the attempt, and a retry would call the provider again. */
export class StaleAttemptError extends IdempotencyError {
  override readonly reason = 'idempotency_stale_attempt';
  override readonly httpStatus = 409;
}

/** The database role has no grant for the scope. */
export class ScopeError extends IdempotencyError {
  override readonly reason = 'idempotency_scope';
  override readonly httpStatus = 403;
}

/** The account's balance is less than the amount. */
export class InsufficientBalanceError extends IdempotencyError {
  override readonly reason = 'idempotency_insufficient_balance';
  override readonly httpStatus = 403;
}

/** The transaction tried to commit an unfinished reservation. */
export class UnfinishedError extends IdempotencyError {
  override readonly reason = 'idempotency_unfinished';
}

/** The record's state does not permit the call. */
export class WrongStateError extends IdempotencyError {
  override readonly reason = 'idempotency_wrong_state';
}

/** An attempt was finished in the transaction that began it. */
export class SameTransactionError extends IdempotencyError {
  override readonly reason = 'idempotency_same_transaction';
}

/** The contract does not allow a response with this status to be stored. */
export class TransientStatusError extends IdempotencyError {
  override readonly reason = 'idempotency_transient_status';
  override readonly httpStatus = 503;
}

/** The call is not allowed inside a transaction. */
export class InTransactionError extends IdempotencyError {
  override readonly reason = 'idempotency_in_transaction';
}

/** The provider may have performed the attempt. Unless the contract waives it, an operator must reconcile it. */
export class OutcomeUnknownError extends IdempotencyError {
  override readonly reason = 'idempotency_outcome_unknown';
  override readonly httpStatus = 409;
}

/** Throw this in an attempt only if the provider certainly did nothing. It releases the attempt. */
export class NotPerformedError extends IdempotencyError {
  override readonly reason = 'idempotency_not_performed';
  override readonly httpStatus = 503;
}

/** The key is missing, malformed or repeated. */
export class InvalidKeyError extends IdempotencyError {
  override readonly reason = 'idempotency_invalid_key';
  override readonly httpStatus = 400;
}

/** The request body exceeds the limit. */
export class RequestTooLargeError extends IdempotencyError {
  override readonly reason = 'idempotency_request_too_large';
  override readonly httpStatus = 413;
}

/** The stored response has a content coding that the retry does not accept and that cannot be decoded. */
export class NotAcceptableError extends IdempotencyError {
  override readonly reason = 'idempotency_not_acceptable';
  override readonly httpStatus = 406;
}

/**
 * The response could not be stored. In transaction mode, the work was rolled back.
 * In `attempt`, the provider may have acted, and `record` may have committed unconfirmed. Retry with the same key.
 */
export class ResponseNotStoredError extends IdempotencyError {
  override readonly reason = 'idempotency_response_not_stored';
}

/** The database failed temporarily. Retry with the same key. */
export class UnavailableError extends IdempotencyError {
  override readonly reason = 'idempotency_unavailable';
  override readonly httpStatus = 503;
}

/** The application or the operation's contract is set up incorrectly. */
export class ConfigurationError extends IdempotencyError {
  override readonly reason = 'idempotency_configuration';
}
