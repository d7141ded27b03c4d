export * from './shared-exports.js';
export { type Attempt, attempt, type AttemptOptions } from './core/attempt.js';
export type { Database, Driver, Query, Row } from './database/driver.js';
export * from './database/errors.js';
export { installSql } from './core/install.js';
export { consume, once, type Options } from './core/once.js';
export { purge, type PurgeOptions, setRetention } from './core/retention.js';
export { type Outcome, Result } from './database/statements.js';
