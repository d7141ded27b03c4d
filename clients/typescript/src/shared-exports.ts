// The exports that every adapter shares.
export { drainAttempts } from './core/drain.js';
export { attemptOf, type RouteAttempt } from './attempt/claim.js';
export { afterCommit, transactionOf } from './http/transaction-of.js';
export { type OutcomeEvent, type RequestOutcome, UNPROTECTED } from './http/options.js';
export { transactionalPool } from './database/shared-transaction/pool.js';
export { typeormPool } from './legacy/transactional-pool.js';
