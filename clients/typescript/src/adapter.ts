// The exports that every adapter shares.
export { drainAttempts } from './core/drain.js';
export { attemptOf, type RouteAttempt } from './http/attempt/claim.js';
export { afterCommit, transactionOf } from './http/transaction/binding.js';
export { type OutcomeEvent, type RequestOutcome, UNPROTECTED } from './http/options.js';
export { transactionalPool } from './transaction/pool.js';
export { typeormPool } from './transaction/typeorm.js';
