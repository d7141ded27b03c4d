// Finds a dead connection or a read-only server before `record` starts, because a later failure cannot be waited out.
import type { Row } from '../database/columns.js';
import type { Query } from '../database/connection.js';
import type { Opening } from '../database/driver.js';
import { isOutage, isQueryTimeout } from '../database/outage.js';
import { isConnectionError } from '../database/server-errors.js';
import { ignore } from '../support/warnings.js';

// Pgpool-II counts SET as a write. Otherwise, it would take a snapshot for SHOW, and could send it to a standby.
const SET = "SET LOCAL pg_idempotency.probe = 'on'";
const SHOW = 'SHOW transaction_read_only';

const isLost = (error: unknown): boolean => isConnectionError(error) || isOutage(error) || isQueryTimeout(error);
const isOn = (row: Row = {}): boolean => Object.values(row).includes('on');

/** Fails if the connection is dead. SHOW takes no snapshot, so `record` can set the transaction's level. */
export const PROBE: Opening = {
  steps: [{ text: SET }, { text: SHOW, values: [] }],
  read: (row = {}) => row,
  translate: (error) => error,
  async run(query) {
    // A driver object may reject a result without rows, so the error of SET counts only if SHOW fails too.
    let setError: unknown;
    await query(SET, []).catch((error: unknown) => {
      if (isLost(error)) throw error;
      setError = error;
    });
    const rows = await query(SHOW, []).catch((error: unknown) => {
      throw isLost(error) ? error : (setError ?? error);
    });
    return rows[0] ?? {};
  },
};

/** Throws if the transaction is read-only. `probed` is the row of `PROBE`. */
export async function requireWritable(probed: Row, query: Query): Promise<void> {
  if (!isOn(probed)) return;
  // If disable_load_balance_on_write is changed, only FOR UPDATE is sure to reach the primary. If that query fails, as
  // it does on a standby at SERIALIZABLE, the result of SHOW stands.
  const rows = await query("SELECT pg_catalog.current_setting('transaction_read_only') FOR UPDATE", []).catch(ignore);
  if (rows && !isOn(rows[0])) return;
  throw Object.assign(new Error('the database is read-only'), { code: '25006' });
}
