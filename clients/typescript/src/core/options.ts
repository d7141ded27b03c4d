// The options that several functions share.
import { FLAG, isName, type Rule, type Rules, when } from './option-rules.js';

/** The options of `once` and `consume`, which `attempt` also accepts. */
export interface Options {
  /**
   * How many milliseconds to wait for a transaction that holds the key, before `InProgressError`. `null` uses the
   * database's setting, which is the default except in `attempt`, where the default is 100.
   */
  waitTimeoutMs?: number | null;
  /** The schema of the extension or the SQL edition. Default: `idempotency`. */
  schema?: string;
  /** Makes the COMMIT of a replay wait until the stored result is durable. Only the SQL edition needs it. */
  durableReplays?: boolean;
}

export const RULES: Rules<Options> = {
  waitTimeoutMs: {
    expected: 'a number of milliseconds that is not negative, or null',
    isValid: (value) => value === null || (typeof value === 'number' && value >= 0),
  },
  schema: when("the name of a schema, such as 'idempotency'", isName),
  durableReplays: FLAG,
};

export const SCHEMA_ONLY: { schema: Rule } = { schema: RULES.schema };
