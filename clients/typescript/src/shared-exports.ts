// The exports that the main entry point and every adapter share.
export { drainAttempts } from './core/drain.js';
export { attemptOf, type RouteAttempt } from './attempt/claim.js';
export { afterCommit, transactionOf } from './http/transaction-of.js';
export type { OutcomeEvent, RequestOutcome } from './http/options.js';
export { UNPROTECTED } from './http/scope.js';
export { transactionalPool, typeormPool } from './database/shared-transaction/transactional-pool.js';
